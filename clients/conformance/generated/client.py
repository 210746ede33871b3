"""Generates a client with the command and the setup code of clients/README.md, and makes calls through it.

A driver in the client's language reads one command on each line, as JSON, and writes one reply.

* A command has the `operation` and its `arguments`. The driver builds the class `model` from a `body`, and passes it as
  the argument `body_argument`. Without an operation, the driver only builds the model.
* A reply has the `result`, which is the client's model as JSON, or else an `exception`. If a response has arrived, the
  reply also has its `status`, and the text that was `received`.
"""

import json
import os
import re
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import cluster

HERE = Path(__file__).resolve().parent
README = (HERE / "../../README.md").read_text()
DOCUMENT = HERE / "../../../node/src/api/http/openapi.json"
OPERATIONS = {
    operation["operationId"]: operation
    for methods in json.loads(DOCUMENT.read_bytes())["paths"].values()
    for operation in methods.values()
}
#: This parameter is a string, because it may be a name. Everywhere else, `ledger` is a number.
LEDGER_IN_PATH = {"$ref": "#/components/parameters/transaction_ledger"}
#: The README's command for each language.
COMMANDS = {found[1]: found[0] for found in re.finditer(r"openapi-generator-cli generate .*-g (\S+).*", README)}
DRIVERS = {"php": "driver.php", "ruby": "driver.rb"}


def generate(language, directory):
    assert language in DRIVERS, f"the README names the generator {language}, which has no driver"
    requirement = (HERE / "requirements.txt").read_text().split()[-1]
    assert f"pip install {requirement}\n" in README, f"the README doesn't install {requirement}"

    shutil.copy(DOCUMENT, directory)
    generator = subprocess.run(COMMANDS[language].split(), cwd=directory, capture_output=True, text=True)
    output = generator.stdout + generator.stderr
    assert generator.returncode == 0 and " ERROR " not in output, output

    (setup,) = re.findall(rf"```{language}\n(.*?)```", README, re.DOTALL)
    opening_tag = "<?php\n" if language == "php" else ""
    Path(directory, "setup").write_text(opening_tag + setup)


@contextmanager
def connect(language, directory, cluster_id):
    with subprocess.Popen(
        [language, HERE / DRIVERS[language]],
        cwd=directory,
        env={**os.environ, "NODE": cluster.NODES[0], "CLUSTER_ID": cluster_id},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        encoding="utf-8",
    ) as driver:
        yield Client(driver)


class Client:
    """A generated client that runs in its driver."""

    def __init__(self, driver):
        self.driver = driver
        #: The body and the arguments of each operation's latest call.
        self.calls = {}

    def send(self, **command):
        print(json.dumps(command), file=self.driver.stdin, flush=True)
        reply = self.driver.stdout.readline()
        assert reply.startswith("{"), f"the driver has failed: {reply}"
        return json.loads(reply)

    def call(self, status, operation, body=None, **arguments):
        """Returns the result. The response must have this status, and the result must have all of the response."""
        if LEDGER_IN_PATH in OPERATIONS[operation]["parameters"]:
            arguments["ledger"] = str(arguments["ledger"])
        command = {"operation": operation, "arguments": arguments}
        if body is not None:
            model = body_model(operation)
            command.update(body=body, model=model, body_argument=re.sub(r"\B(?=[A-Z])", "_", model).lower())
        reply = self.send(**command)
        assert "exception" not in reply, f"{operation} throws, with status {reply.get('status')}: {reply['exception']}"

        result, received = reply["result"], reply["received"]
        assert reply["status"] == status, f"{operation} gets {reply['status']}, not {status}: {received:.2000}"
        expected = received if isinstance(result, str) else json.loads(received)
        assert result == expected, f"{operation} returns {result!s:.2000} for {received:.2000}"
        self.calls[operation] = (body, arguments)
        return result

    def take_calls_of_all_operations(self):
        """Returns the calls so far, and forgets them. Fails if an operation of the document wasn't called."""
        calls, self.calls = self.calls, {}
        missing = sorted(OPERATIONS.keys() - calls.keys())
        assert not missing, f"these operations weren't called: {', '.join(missing)}"
        return calls


def body_model(operation):
    """Returns the name of the generated class for an operation's body."""
    schema = OPERATIONS[operation]["requestBody"]["content"]["application/json"]["schema"]
    if "$ref" in schema:
        return schema["$ref"].split("/")[-1]
    return f"{operation[0].upper()}{operation[1:]}Request"
