"""Runs the first commands that a reader types: those of the README, the tutorial and the guide to checkout."""

import re
import shlex
import unittest

from documents import commands, running
from harness import ROOT

#: These lines follow the checkout of "Jangbu in your system". They print its answer in each state of an order.
CHECKOUTS = """
eur.pay("deposit:1", [Item("payment", 10_00, sources=["bank"], to="wallet:alice")])
first = dict(order="1", customer="alice", shop="kim", amount=4_00)
second = dict(first, order="2")
answers = [checkout(first), checkout(first), checkout(second)]
eur.capture("order:1", [Item("tea", 4_00)])
eur.void("order:2")
answers += [checkout(first), checkout(second), checkout(dict(first, order="3", amount=7_00))]
print(", ".join(answers))
"""


def as_script(page, **files):
    """Returns a page's commands. In the place of each block of Python or TOML, a command saves that block as the reader
    would. `files` has the file's name for each language.
    """

    def save(block):
        return f"```sh\nprintf %s {shlex.quote(block[2])} >{files[block[1]]}\n```"

    return commands(re.sub(r"^```(python|toml)\n(.*?)^```", save, page, flags=re.M | re.S))


class Examples(unittest.TestCase):
    def test_the_tutorial_prints_its_balances(self):
        page = (ROOT / "docs/start.md").read_text("utf-8")
        script = as_script(page, python="pay.py", toml="eur.toml")
        stop = "cd jangbu-tutorial && jangbu dev stop --remove"
        with running(script, stop, PYTHONPATH=str(ROOT / "clients/python/src")) as shell:
            output = shell.finish()

        result = r"(\{.*\}) (wallet: .*)"
        (_, balances), repeated = re.findall(result, page)
        printed = re.findall(result, output)
        self.assertEqual(printed[1:], [repeated], output)
        # The statuses of the first run vary, because the kill may cut off a response.
        self.assertEqual(printed[0][1], balances, output)

    def test_the_readme_pays_once_across_a_failover(self):
        page = (ROOT / "README.md").read_text("utf-8")
        # The reader is in a clone of the repository.
        script = f"ln -s {shlex.quote(str(ROOT / 'clients'))} .\n" + as_script(page, python="order.py", toml="eur.toml")
        with running(script, "jangbu dev stop --remove") as shell:
            output = shell.finish()

        payments = "\n".join(line for line in output.splitlines() if "top-up-1" in line)
        self.assertEqual(re.findall(r"\b(created|exists)\b", payments), ["created", "exists"], output)
        self.assertIn("3800", output.splitlines())

    def test_the_checkout_answers_each_state_of_an_order(self) -> None:
        tutorial = (ROOT / "docs/start.md").read_text("utf-8")
        page = (ROOT / "docs/concepts/system-design.md").read_text("utf-8")
        (declaration,) = re.findall(r"^```toml\n(.*?)^```", tutorial, re.M | re.S)
        (checkout,) = re.findall(r"^```python\n(.*?)^```", page, re.M | re.S)
        script = f"""
            jangbu dev start --nodes 1
            printf %s {shlex.quote(declaration)} >eur.toml
            jangbu ledger apply eur.toml
            eval "$(jangbu dev env)"
            python3 -c {shlex.quote(checkout + CHECKOUTS)}
        """
        with running(script, "jangbu dev stop --remove", PYTHONPATH=str(ROOT / "clients/python/src")) as shell:
            output = shell.finish()

        self.assertIn("ordered, ordered, ordered, already ordered, cancelled, declined", output.splitlines())

    def test_the_rust_readme_shows_the_example_that_is_compiled(self):
        page = (ROOT / "clients/rust/README.md").read_text("utf-8")
        source = (ROOT / "clients/rust/examples/pay.rs").read_text("utf-8")
        without_header = re.sub(r"\A(//.*\n)+", "", source)
        self.assertIn(f"```rust\n{without_header}```", page)
