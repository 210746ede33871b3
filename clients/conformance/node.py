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
from copy import deepcopy
from datetime import datetime
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

import steps
from gate import Gate

DIRECTORY = Path(__file__).parent
#: Covers a stall of over a second on a busy machine.
STRETCH = 3
#: The minimum and maximum duration of a script that doesn't specify `seconds`.
DEFAULT_SECONDS = [0, 20]
#: The `cluster_id` of a client whose script doesn't specify one.
CLUSTER_ID = "a1" * 16
#: The client's settings that name a file.
FILE_SETTINGS = ("ca", "certificate", "key", "token_file", "read_token_file")
#: The first bytes of a gRPC server: an empty SETTINGS frame, and a GOAWAY frame with PROTOCOL_ERROR.
HTTP2_FRAMES = bytes.fromhex("000000 04 00 00000000  000008 07 00 00000000 00000000 00000001")


class Request:
    def __init__(self, node, method, target, headers, body):
        url = urlsplit(target)
        query = parse_qsl(url.query, keep_blank_values=True)
        self.node, self.method, self.headers, self.body, self.at = node, method, headers, body, time.monotonic()
        # Time limits differ from run to run; all else must not.
        rest = urlencode([(name, canonical(value)) for name, value in query if name != "timeout"], safe=":")
        self.path = url.path + (f"?{rest}" if rest else "")
        #: The common name of the client's certificate, if the connection has one.
        self.certificate = None
        self.timeout = dict(query).get("timeout")
        id_in_path = re.match(r"/v1/(?:accounts|transfers)/(\d+)", url.path)
        #: The fields with which a node's response names the id in the path.
        self.named = {"id": id_in_path[1]} if id_in_path else {}
        if transaction_in_path := steps.PATH.fullmatch(url.path):
            self.named = {"transaction_id": transaction_in_path[2]}
        content = json.loads(body or "{}")
        self.steps = steps.of_request(method, url.path, content)
        self.ids, self.transfers = content.get("ids", []), content.get("transfers", [])
        ids = [*dict.fromkeys(self.ids), *map(marked_id, self.transfers), *steps.names(content.get("steps", []))]
        #: What scripts call it: the method, the path, and the ids in the body, with `+` after those that are linked.
        self.name = " ".join([method, self.path, *ids])
        if method == "PUT" and url.path.startswith("/v1/transfers/"):
            self.transfers = [{"id": url.path.split("/")[-1], **content}]

    def __str__(self):
        return f"{self.node} {self.name}"


def canonical(value):
    """Returns a parameter's value. A time in UTC gets three decimals, however many the library has written."""
    if not re.fullmatch(r"[\d-]{10}T[\d:.]+Z", value):
        return value
    return datetime.fromisoformat(value[:-1]).isoformat(timespec="milliseconds") + "Z"


def marked_id(transfer):
    return transfer["id"] + ("+" if "linked" in transfer.get("flags", []) else "")


TRANSFER = {"debit_account_id": "1", "credit_account_id": "2", "amount": "50000", "ledger": 700, "code": 1}


def expanded(answer, request):
    """A script's response without its abbreviations."""
    if answer in ("cut", "hang"):
        return answer
    if isinstance(answer, str):
        answer = {"result": answer}
    if "result" in answer:
        body = {**request.named, "status": answer["result"], "timestamp": "1766000000000000001", "log_index": "7"}
        body["amount"] = answer.get("amount", TRANSFER["amount"])
        return {**answer, "status": 201 if answer["result"] == "created" else 200, "json": body}
    if "step" in answer:
        return {**answer, **steps.response(request.steps[0], answer["step"])}
    if "steps" in answer:
        return {**answer, **steps.list_response(request.steps, answer["steps"], answer.get("all", {}))}
    if "statuses" in answer:
        pairs = zip(request.transfers, answer["statuses"])
        results = [{"id": transfer["id"], "status": status, "timestamp": "5"} for transfer, status in pairs]
        refused = [status for status in answer["statuses"] if status not in ("created", "exists")]
        body = {"results": results, "refused_count": len(refused), "log_index": "7"}
        if len(refused) < len(results):
            return {**answer, "status": 200, "json": body}
        answer = {**answer, **body, "status": 422, "reason": refused[0], "done": "not_by_this_call"}
    if "balances" in answer:
        accounts = {
            id: {"id": id, "ledger": 700, "code": 1, "balance": each} for id, each in answer["balances"].items()
        }
        body = {"accounts": [accounts[id] for id in request.ids if id in accounts]}
        return {**answer, "status": 200, "json": body if request.ids else {"account": accounts.popitem()[1]}}
    if "reason" in answer:
        problem = {"type": "about:blank", "title": answer["reason"], "detail": "so says the script"}
        if "refusal" in answer:
            answer = {**answer, "refusal": steps.refusal(answer["refusal"])}
        return {**answer, "json": {**problem, **request.named, **answer}}
    return answer


def whole(call):
    """A call as the runner reads it: without its result, and without abbreviations."""
    call = {key: value for key, value in call.items() if key != "result"}
    if "transaction_id" in call or call["call"] == "group":
        return steps.with_defaults(call)
    if "count" in call:
        ids = [str(id) for id in range(1, call.pop("count") + 1)]
        large = [{"id": id, "memo": "m" * 255} for id in ids]
        call.update({"ids": ids} if call["call"] == "lookup_accounts" else {"transfers": large})
    if call["call"] == "create_transfer":
        call["transfer"] = {"id": call.pop("id"), **TRANSFER, **call.get("transfer", {})}
    if call["call"] == "create_transfers":
        call["transfers"] = [{**TRANSFER, **transfer} for transfer in call["transfers"]]
    if call["call"] == "together":
        call["calls"] = [whole(inner) for inner in call["calls"]]
    return call


def repeated(value):
    """Returns a part of a script, in whose lists each element with `"times": N` stands N times."""
    if isinstance(value, dict):
        return {name: repeated(field) for name, field in value.items() if name != "times"}
    if not isinstance(value, list):
        return value
    elements = []
    for element in value:
        times = element.get("times", 1) if isinstance(element, dict) else 1
        elements += [repeated(element)] * times
    return elements


def flattened(calls):
    return [inner for call in calls for inner in call.get("calls", [call])]


def matches(wanted, found):
    """Whether they are equal, but for `"*"` and `{"one_of": […]}` in `wanted`."""
    if isinstance(wanted, dict) and "one_of" in wanted:
        return any(matches(each, found) for each in wanted["one_of"])
    if isinstance(wanted, dict) and isinstance(found, dict):
        return wanted.keys() == found.keys() and all(matches(wanted[key], found[key]) for key in wanted)
    return wanted in ("*", found)


def without_zeros(transfer):
    return {name: value for name, value in transfer.items() if value not in ("0", 0)}


class Node:
    """An HTTP/1.1 server on a port of its own. `answers`: what to do with the requests (see README.md).
    `handshakes`: what to do with the connections, before their first byte is read.
    """

    def __init__(self, index, answers, record, tls=None, handshakes=("serve",), write_files=None, gate=None):
        self.index, self.answers, self.record, self.tls = index, answers, record, tls
        self.handshakes = handshakes
        self.write_files = write_files
        self.gate = gate
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.connections, self.accepted_count = [], 0
        #: The connections that serve no further request, each with what it does instead: `cut` or `hang`.
        self.dead = {}
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                connection, _ = self.listener.accept()
            except OSError:
                return
            self.connections.append(connection)
            handshake = self.handshakes[min(self.accepted_count, len(self.handshakes) - 1)]
            self.accepted_count += 1
            threading.Thread(target=self.admit, args=(connection, handshake), daemon=True).start()

    def admit(self, connection, handshake):
        """Treats a new connection as an overloaded node may: leaves it unread, and then serves or closes it."""
        if isinstance(handshake, dict):
            time.sleep(handshake["delay_ms"] / 1000)
            handshake = handshake["then"]
        if handshake == "serve":
            self.serve(connection)
        elif handshake == "close":
            # A node closes a connection after it has waited, so the client's hello has arrived and lies unread.
            try:
                connection.recv(1, socket.MSG_PEEK)
            except OSError:
                pass  # the client has left
            connection.close()
        else:
            assert handshake == "stall", handshake  # the connection stays unread until the node is closed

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
        is_early = any(isinstance(answer, dict) and answer.get("early") for answer in list(self.answers)[:1])
        body = b"" if is_early else stream.read(length)
        if len(body) < length and not is_early:
            return False  # the client has given up
        if self.answers == ["http2"]:
            connection.sendall(HTTP2_FRAMES)
            return False
        if line[:2] == ["GET", "/v1/"]:  # a warm-up request, which only opens a connection
            connection.sendall(b"HTTP/1.1 200 .\r\nContent-Length: 2\r\n\r\n{}")
            return True
        request = Request(self.index, line[0], line[1], headers, body)
        if self.tls and (certificate := connection.getpeercert()):
            request.certificate = dict(certificate["subject"][0])["commonName"]
        self.record(request)
        answers = self.answers.get(request.name) if isinstance(self.answers, dict) else self.answers
        if connection in self.dead:
            answers = [self.dead[connection]]
        answer = expanded(answers.pop(0), request) if answers else "cut"  # one too many; `faults` tells
        if answer == "cut":
            return False
        if answer == "hang":
            stream.read(1)  # until the client leaves
            return False
        if "files" in answer:
            self.write_files(answer["files"])
        for status in answer.get("interim", []):
            connection.sendall(f"HTTP/1.1 {status} .\r\nLink: </>\r\n\r\n".encode())
        time.sleep(answer.get("delay_ms", 0) / 1000)
        if self.gate:
            self.gate.hold(request, answer)
        if "all_then" in answer:
            self.dead = dict.fromkeys(self.connections, answer["all_then"])
        status = answer["status"]
        content = answer.get("html", json.dumps(answer.get("json"), ensure_ascii=answer.get("ascii", False))).encode()
        kind = "text/html" if "html" in answer else "application/json" if status < 400 else "application/problem+json"
        headers = [f"HTTP/1.1 {status} .", f"Content-Type: {kind}", f"Content-Length: {len(content)}"]
        if "html" not in answer:
            request_id = answer.get("request_id", request.headers.get("jangbu-request-id"))
            headers.append(f"jangbu-request-id: {request_id}")
        if answer.get("then") == "close" or is_early:
            headers.append("Connection: close")
        reply = "\r\n".join([*headers, "", ""]).encode() + content
        if is_early:
            connection.sendall(reply)
            if answer["early"] == "drain":
                stream.read(length)
            return False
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
    """Two CAs, each with the certificates of a node and of a client. The first CA has also issued `renewed`."""

    def __init__(self, directory):
        self.directory = directory
        for name in ("ca", "other-ca"):
            self.issue(name, "keyUsage=critical,keyCertSign,cRLSign")
        for issuer, names in {"ca": ["node", "client", "renewed"], "other-ca": ["other-node", "other-client"]}.items():
            for name in names:
                self.issue(name, "subjectAltName=IP:127.0.0.1", "basicConstraints=critical,CA:false", issuer=issuer)
        self.node = self.server_context("node", "ca")
        self.other_node = self.server_context("other-node", "other-ca")

    def server_context(self, name, ca):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(f"{self.directory}/{name}.pem", f"{self.directory}/{name}.key")
        context.load_verify_locations(f"{self.directory}/{ca}.pem")
        context.verify_mode = ssl.CERT_REQUIRED
        return context

    def issue(self, name, *extensions, issuer=None):
        command = ["openssl", "req", "-x509", "-subj", f"/CN={name}", "-days", "2", "-out", f"{name}.pem"]
        command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command += [part for extension in extensions for part in ("-addext", extension)]
        if issuer:
            command += ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key"]
        subprocess.run(command, cwd=self.directory, check=True, capture_output=True)

    def write_files(self, contents):
        """Replaces files as Kubernetes does, by swapping a symbolic link. The content `None` removes a file."""
        for name, content in contents.items():
            path = Path(self.directory, name)
            if content is None:
                path.unlink()
                continue
            if isinstance(content, list):  # the names of files to concatenate
                content = "".join(Path(self.directory, source).read_text() for source in content)
            target = Path(tempfile.mkdtemp(dir=self.directory), name)
            target.write_text(content)
            link = target.with_name("link")
            link.symlink_to(target)
            link.replace(path)

    def files(self, client):
        """The client's settings, with the paths of the files that they name."""
        return {key: f"{self.directory}/{value}" if key in FILE_SETTINGS else value for key, value in client.items()}


class Script:
    """`stretch` multiplies the script's times."""

    def __init__(self, path, credentials, stretch):
        def stretched(fields):
            return {
                name: value * stretch if name.endswith(("delay_ms", "timeout_ms")) else value for name, value in fields
            }

        self.stretch = stretch
        self.gate = Gate()
        self.requests = self.gate.requests
        self.script = repeated(json.loads(path.read_bytes(), object_pairs_hook=stretched))
        self.seconds_min, self.seconds_max = self.script.get("seconds", DEFAULT_SECONDS)
        self.calls = [whole(call) for call in self.script["calls"]]
        self.gate.open(self.calls)
        credentials.write_files(self.script.get("files", {}))
        tls = credentials.node if self.script.get("tls") else None
        nodes = enumerate(deepcopy(self.script.get("nodes", [])))
        handshakes = self.script.get("handshakes", {})
        self.nodes = [
            Node(
                index,
                answers,
                self.gate.record,
                credentials.other_node if index in self.script.get("other_ca", []) else tls,
                handshakes.get(str(index), ["serve"]),
                credentials.write_files,
                self.gate,
            )
            for index, answers in nodes
        ]
        for node in self.nodes:
            if node.answers == ["refuse"]:
                node.listener.shutdown(socket.SHUT_RDWR)
                node.close()
        addresses = [f"{'https' if tls else 'http'}://{node.address}" for node in self.nodes]
        self.client = {"nodes": addresses, "cluster_id": CLUSTER_ID, **credentials.files(self.script.get("client", {}))}
        if self.client["cluster_id"] is None:
            del self.client["cluster_id"]
        if replicas := self.script.get("read_endpoints"):
            self.client["read_endpoints"] = [addresses[index] for index in replicas]
            self.client["nodes"] = [address for index, address in enumerate(addresses) if index not in replicas]

    def play(self, runner):
        """Returns the faults, or `None` if the runner has ended."""
        watchdog = threading.Timer((self.seconds_max + 30) * self.stretch, runner.kill)
        watchdog.start()
        started = time.monotonic()
        try:
            print(json.dumps({"client": self.client, "calls": self.calls}), file=runner.stdin, flush=True)
            line = runner.stdout.readline()
        except BrokenPipeError:
            line = ""
        watchdog.cancel()
        seconds = time.monotonic() - started
        self.gate.close()
        for node in self.nodes:
            node.close()
        return list(self.faults(json.loads(line), seconds)) if line else None

    def faults(self, results, seconds):
        """What differs from the script, in sentences."""
        if len(results) != len(self.calls):
            yield f"{len(self.calls)} results expected, and there are {len(results)}: {results}"
        for index, (call, result) in enumerate(zip(self.script["calls"], results)):
            if "calls" in call and len(result) != len(call["calls"]):
                yield f"call {index} must report {len(call['calls'])} results, and reported {json.dumps(result)}"
            for inner, reported in zip(call["calls"], result) if "calls" in call else [(call, result)]:
                if "says" in inner:
                    yield from self.faults_in_message(index, inner, reported)
                if not matches(inner["result"], reported):
                    yield f"call {index}: {json.dumps(inner)} reported {json.dumps(reported)[:1000]}"
        asked, wanted = [str(request) for request in self.requests], self.script.get("requests", [])
        if self.nodes and isinstance(self.nodes[0].answers, dict):
            nodes = enumerate(self.script["nodes"])
            wanted = sorted(f"{index} {name}" for index, node in nodes for name in node for _ in node[name])
            asked.sort()
            yield from self.altered_transfers()
        yield from self.altered_steps()
        if not matches(wanted, asked):
            yield "it must ask\n      " + "\n      ".join(wanted) + "\n    and asked\n      " + "\n      ".join(asked)
        named = [request.headers.get("jangbu-cluster-id") for request in self.requests]
        if any(cluster_id != self.client.get("cluster_id") for cluster_id in named):
            yield f"each request must name the cluster {self.client.get('cluster_id')}, and they named {named}"
        shown = [request.headers.get("authorization") for request in self.requests]
        if shown != self.script.get("authorizations", shown):
            yield f"the requests must have the authorizations {self.script['authorizations']}, and had {shown}"
        presented = [request.certificate for request in self.requests]
        if presented != self.script.get("certificates", presented):
            yield f"the requests must have the certificates {self.script['certificates']}, and had {presented}"
        count = sum(node.accepted_count for node in self.nodes)
        if count > self.script.get("connections", count):
            yield f"it may open {self.script['connections']} connections, and opened {count}"
        if count < self.script.get("connections_min", count):
            yield f"it must open {self.script['connections_min']} connections, and opened {count}"
        bodies = {}
        for request in self.requests:
            if bodies.setdefault(request.name, request.body) != request.body:
                yield f"{request} was repeated with other content: {request.body}"
            if not request.timeout and "wait=" not in request.path:
                yield f"{request} tells the node no time limit"
        for request in self.requests[:1]:
            if json.loads(request.body or "null") != self.script.get("body", json.loads(request.body or "null")):
                yield f"the first body must be {json.dumps(self.script['body'])}, and is {request.body.decode()}"
            for name, value in self.script.get("headers", {}).items():
                if request.headers.get(name) != value:
                    yield f"the header {name} must be {value!r}"
        if not self.seconds_min <= seconds <= self.seconds_max * self.stretch:
            yield f"it must take {self.seconds_min} to {self.seconds_max} s, and took {seconds:.2f} s"

    def faults_in_message(self, index, call, reported):
        """Takes the error's message out of a call's report, and checks it against `says` and `never_says`."""
        message = reported.pop("message", "") if isinstance(reported, dict) else ""
        for template in call["says"]:
            text = template.format(*(node.address for node in self.nodes))
            if text not in f"^{message}":
                yield f"call {index}: its error must say {text!r}, and says {message!r}"
        for text in call.get("never_says", []):
            if text in message:
                yield f"call {index}: its error must not say {text!r}, and says {message!r}"

    def altered_steps(self):
        given = [steps.of_call(call) for call in flattened(self.calls) if call["call"] in steps.BODIES]
        for call in flattened(self.calls):
            if call["call"] == "group":
                given += steps.of_group(call)
        for request in self.requests:
            for step in request.steps:
                if step not in given:
                    yield f"{request} has a step that no call has: {json.dumps(step)}"

    def altered_transfers(self):
        calls = flattened(self.calls)
        given = [without_zeros(each) for call in calls for each in call.get("transfers", [call.get("transfer", {})])]
        for request in self.requests:
            for transfer in request.transfers:
                if without_zeros(transfer) not in given:
                    yield f"{request} has a transfer that no call has: {json.dumps(transfer)}"


def play(command, only=""):
    """Returns the names of the scripts that failed."""
    failed = []
    paths = sorted(path for path in DIRECTORY.glob("*.json") if re.search(only, path.stem))
    # Only a script decides whether its client has a cluster id.
    variables = {name: value for name, value in os.environ.items() if name != "JANGBU_CLUSTER_ID"}
    runner = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8", env=variables)
    with tempfile.TemporaryDirectory() as directory:
        credentials = Credentials(directory)
        for path in paths:
            script = Script(path, credentials, 1)
            faults = script.play(runner)
            if faults:
                print(f"{path.stem} has failed, and runs once more: {faults[0]}")
                with open(os.environ.get("RETRIED_TESTS", os.devnull), "a") as retried:
                    print(f"{path.stem} with {' '.join(command)}", file=retried)
                # The gate keeps the order, but a long stall can still exceed a library's own time limits.
                is_batched = any(call["call"] == "together" for call in script.calls)
                faults = Script(path, credentials, STRETCH if is_batched else 1).play(runner)
            if faults is None:
                sys.exit(f"{path.stem}: the runner has ended, or hung")
            if faults:
                failed.append(path.stem)
                print(f"FAILED {path.stem}: {script.script['about']}", *faults, sep="\n    ")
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
