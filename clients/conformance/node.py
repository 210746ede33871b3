#!/usr/bin/env python3
"""Scripted nodes: plays the scripts of this directory against a client library, and checks what it asked and reported.

    node.py COMMAND…               all scripts; exit code 1 if any fails
    node.py --only REGEX COMMAND…  only those whose name matches

COMMAND is the runner of one library. For each script it reads a line of JSON, `{"client": {…}, "calls": […]}`, makes
the calls with one client, and writes a line with what each reported. README.md has the format.
"""

import json
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

DIRECTORY = Path(__file__).parent


class Request:
    def __init__(self, node, method, target, headers, body):
        url = urlsplit(target)
        query = parse_qsl(url.query, keep_blank_values=True)
        self.node, self.method, self.headers, self.body, self.at = node, method, headers, body, time.monotonic()
        # Time limits differ from run to run; all else must not.
        rest = urlencode([pair for pair in query if pair[0] != "timeout"], safe=":")
        self.path = url.path + (f"?{rest}" if rest else "")
        self.timeout = dict(query).get("timeout")

    def __str__(self):
        return f"{self.node} {self.method} {self.path}"


TRANSFER = {"debit_account_id": "1", "credit_account_id": "2", "amount": "50000", "ledger": 700, "code": 1}


def expanded(answer):
    """A script's response without its abbreviations."""
    if answer in ("created", "exists"):
        body = {"status": answer, "timestamp": "1766000000000000001", "log_index": "7", "amount": TRANSFER["amount"]}
        return {"status": 201 if answer == "created" else 200, "json": body}
    if isinstance(answer, dict) and "reason" in answer:
        problem = {"type": "about:blank", "title": answer["reason"], "detail": "so says the script", **answer}
        return {"status": answer["status"], "json": problem}
    return answer


class Node:
    """An HTTP/1.1 server on a port of its own. `answer`: what to do with a request (see README.md)."""

    def __init__(self, index, answer, tls=None):
        self.index, self.answer, self.tls = index, answer, tls
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.connections = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                connection, _ = self.listener.accept()
            except OSError:
                return
            self.connections.append(connection)
            threading.Thread(target=self.serve, args=(connection,), daemon=True).start()

    def serve(self, connection):
        try:
            if self.tls:
                connection = self.tls.wrap_socket(connection, server_side=True, do_handshake_on_connect=False)
                self.connections.append(connection)
                try:
                    connection.do_handshake()
                except ssl.SSLError:
                    while os.read(connection.fileno(), 4096):  # or else the client may miss the alert
                        pass
            stream = connection.makefile("rb")
            while self.exchange(connection, stream):
                pass
        except OSError:
            pass  # the client has left
        try:
            connection.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass
        connection.close()

    def exchange(self, connection, stream):
        """Reads a request and answers it. Returns whether the connection goes on."""
        line = stream.readline().decode().split()
        if len(line) != 3:
            return False
        headers = {}
        while (header := stream.readline().decode().strip()) != "":
            name, value = header.split(":", 1)
            headers[name.lower()] = value.strip()
        length = int(headers.get("content-length", 0))
        body = stream.read(length)
        if len(body) < length:
            return False  # the client has given up
        answer = expanded(self.answer(Request(self.index, line[0], line[1], headers, body)))
        if answer == "cut":
            return False
        if answer == "hang":
            stream.read(1)  # until the client leaves
            return False
        status = answer["status"]
        content = answer.get("html", json.dumps(answer.get("json"), ensure_ascii=answer.get("ascii", False))).encode()
        kind = "text/html" if "html" in answer else "application/json" if status < 400 else "application/problem+json"
        headers = [f"HTTP/1.1 {status} .", f"Content-Type: {kind}", f"Content-Length: {len(content)}"]
        if answer.get("then") == "close":
            headers.append("Connection: close")
        reply = "\r\n".join([*headers, "", ""]).encode() + content
        if answer.get("then") == "cut":
            connection.sendall(reply[:-5])
            return False
        if answer.get("then") == "drip":  # so slowly that it never ends
            for byte in reply:
                connection.sendall(bytes([byte]))
                time.sleep(0.1)
        if answer.get("then") == "close":
            connection.sendall(reply[: -len(content)])
            time.sleep(0.1)  # so that the client sees the headers first
            connection.sendall(reply[-len(content) :])
            return False
        connection.sendall(reply)
        return True

    def close(self):
        self.listener.close()
        for connection in self.connections:
            try:
                connection.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass


class Credentials:
    """An authority, the certificates of a node and of a client, and another authority that has issued neither."""

    def __init__(self, directory):
        self.directory = directory
        for name in ("ca", "other-ca"):
            self.issue(name, "keyUsage=critical,keyCertSign,cRLSign")
        for name in ("node", "client"):
            self.issue(name, "subjectAltName=IP:127.0.0.1", "basicConstraints=critical,CA:false", issuer="ca")
        self.node = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.node.load_cert_chain(f"{directory}/node.pem", f"{directory}/node.key")
        self.node.load_verify_locations(f"{directory}/ca.pem")
        self.node.verify_mode = ssl.CERT_REQUIRED

    def issue(self, name, *extensions, issuer=None):
        command = ["openssl", "req", "-x509", "-subj", f"/CN={name}", "-days", "2", "-out", f"{name}.pem"]
        command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command += [part for extension in extensions for part in ("-addext", extension)]
        if issuer:
            command += ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key"]
        subprocess.run(command, cwd=self.directory, check=True, capture_output=True)

    def files(self, client):
        """The client's settings, with the paths of the files that they name."""
        return {
            key: f"{self.directory}/{value}" if key in ("ca", "certificate", "key") else value
            for key, value in client.items()
        }


class Script:
    def __init__(self, path, credentials):
        self.name, self.requests, self.lock = path.stem, [], threading.Lock()
        self.script = json.loads(path.read_bytes())
        self.answers = [list(answers) for answers in self.script.get("nodes", [])]
        tls = credentials.node if self.script.get("tls") else None
        self.nodes = [Node(index, self.answer, tls) for index in range(len(self.answers))]
        scheme = "https" if tls else "http"
        for node, answers in zip(self.nodes, self.answers):
            if answers == ["refuse"]:
                node.listener.shutdown(socket.SHUT_RDWR)
                node.close()
        addresses = [f"{scheme}://{node.address}" for node in self.nodes]
        self.client = {"nodes": addresses, **credentials.files(self.script.get("client", {}))}

    def calls(self):
        """As the runner reads them: without results, and with whole transfers."""
        for call in self.script["calls"]:
            call = {key: value for key, value in call.items() if key != "result"}
            if call["call"] == "create_transfer":
                call["transfer"] = {"id": call.pop("id"), **TRANSFER, **call.get("transfer", {})}
            if call["call"] == "create_transfers":
                call["transfers"] = [{**transfer, **TRANSFER} for transfer in call["transfers"]]
            yield call

    def answer(self, request):
        with self.lock:
            self.requests.append(request)
            answers = self.answers[request.node]
            return answers.pop(0) if answers else "cut"  # one too many; `faults` tells

    def faults(self, results, seconds):
        """What differs from the script, in sentences."""
        expected = [call["result"] for call in self.script["calls"]]
        for index, (wanted, reported) in enumerate(zip(expected, results)):
            if wanted != reported:
                yield f"call {index} must report {json.dumps(wanted)}, and reported {json.dumps(reported)}"
        if len(results) != len(expected):
            yield f"{len(expected)} results expected, and there are {len(results)}: {results}"
        asked, wanted = [str(request) for request in self.requests], self.script.get("requests", [])
        if asked != wanted:
            yield "it must ask\n      " + "\n      ".join(wanted) + "\n    and asked\n      " + "\n      ".join(asked)
        bodies = {}
        for request in self.requests:
            if bodies.setdefault((request.method, request.path), request.body) != request.body:
                yield f"{request} was repeated with other content: {request.body}"
            if not request.timeout and "wait=" not in request.path:
                yield f"{request} tells the node no time limit"
        for request in self.requests[:1]:
            if json.loads(request.body or "null") != self.script.get("body", json.loads(request.body or "null")):
                yield f"the first body must be {json.dumps(self.script['body'])}, and is {request.body.decode()}"
            for name, value in self.script.get("headers", {}).items():
                if request.headers.get(name) != value:
                    yield f"the header {name} must be {value!r}"
        least, most = self.script.get("seconds", [0, 20])
        if not least <= seconds <= most:
            yield f"it must take {least} to {most} s, and took {seconds:.2f} s"

    def close(self):
        for node in self.nodes:
            node.close()


def play(command, only=""):
    """Returns the names of the scripts that failed."""
    failed = []
    paths = sorted(path for path in DIRECTORY.glob("*.json") if re.search(only, path.stem))
    runner = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
    with tempfile.TemporaryDirectory() as directory:
        credentials = Credentials(directory)
        for path in paths:
            script = Script(path, credentials)
            watchdog = threading.Timer(30, runner.kill)
            watchdog.start()
            started = time.monotonic()
            try:
                runner.stdin.write(json.dumps({"client": script.client, "calls": list(script.calls())}) + "\n")
                runner.stdin.flush()
                line = runner.stdout.readline()
            except BrokenPipeError:
                line = ""
            watchdog.cancel()
            if not line:
                sys.exit(f"{path.stem}: the runner has ended, or hung for 30 s")
            faults = list(script.faults(json.loads(line), time.monotonic() - started))
            script.close()
            if faults:
                failed.append(script.name)
                print(f"FAILED {script.name}: {script.script['about']}", *faults, sep="\n    ")
    runner.stdin.close()
    runner.wait()
    print(f"{len(paths) - len(failed)} of {len(paths)} scripts passed: {' '.join(command)}")
    return failed


if __name__ == "__main__":
    arguments = sys.argv[1:]
    only = arguments.pop(1) if arguments[:1] == ["--only"] else ""
    if only:
        arguments.pop(0)
    if not arguments:
        sys.exit(__doc__)
    os.environ["PYTHONUNBUFFERED"] = "1"
    sys.exit(1 if play(arguments, only) else 0)
