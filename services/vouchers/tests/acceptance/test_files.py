"""The files that the operator gives to the commands, as spreadsheets save them, and the files that are worth money."""

import csv
import unittest

from scheme import Scheme


class Input(unittest.TestCase):
    def test_a_list_means_the_same_however_it_is_saved(self):
        with Scheme(nodes=1) as scheme:
            for text, number, name in [
                ('201,"Kim, Lee and Park"\n', 201, "Kim, Lee and Park"),
                ("\ufeff202,Shop\r\n", 202, "Shop"),
                ("203/5;Kim, Lee;\r\n;;\r\n", 203, "Kim, Lee"),
                ("204,Shop\n\n", 204, "Shop"),
                ('"205"\t"""Best"" 빵집"\r', 205, '"Best" 빵집'),
                ("206,Fish; chips\n206,Fish; chips\n", 206, "Fish; chips"),
            ]:
                with self.subTest(text=text):
                    scheme.write("shops", text)
                    scheme.vouchers("setup", "--merchants", "shops")
                    self.assertEqual(scheme.balance(number)["name"], name)

            scheme.write("terms.toml", "\ufeff" + (scheme.directory / "terms.toml").read_text())
            scheme.write("wallets", '\ufeff7\r\n"8"\r\n\r\n')
            ids = csv.DictReader(scheme.vouchers("ids", "--wallets", "wallets").stdout.splitlines())
            self.assertEqual([row["wallet"] for row in ids], ["7", "8"])

    def test_a_damaged_list_creates_no_shop(self):
        with Scheme(nodes=1) as scheme:
            for row, cause in [
                ("205,Fruit shop,010-1234-5678", "cell 3 belongs to none"),
                ('206,"Best" Bakery', "closing quote"),
                ("1.23457E+17,Shop", "has rounded"),
                ("12/05/27,Shop", "a date"),
                ("5-Dec,Shop", "a date"),
                ('"1,234",Shop', "thousands separator"),
                ("9,234", "must contain a word"),
                ("8,23457E+17;Shop", "must contain a word"),
                ("209,Fruit shop;010-1234-5678", "must contain a word"),
                ("207,??? ??", "must contain a word"),
                ("208,#NAME?", "a spreadsheet's error"),
                ("200,Another name", "an earlier row"),
            ]:
                with self.subTest(row=row):
                    scheme.write("shops", f"200,Shop\n{row}\n")
                    refused = scheme.vouchers("setup", "--merchants", "shops", code=2)
                    self.assertRegex(refused.stderr, f"shops: line 2, .*{cause}")
            scheme.write("shops", "200,The name is still free\n")
            scheme.vouchers("setup", "--merchants", "shops")

    def test_the_banks_response_may_be_saved_again_unless_its_ids_are_rounded(self):
        with Scheme(nodes=1, day="2025-03-07", settlement_days=0) as scheme:
            scheme.buy(7, 10_000)
            scheme.succeed("person:7", "PUT /v1/payments/1", wallet="7", merchant="1", amount="5000")
            answer = scheme.answer(scheme.vouchers("settle").stdout)
            rows = list(csv.reader(answer.splitlines()))

            scheme.write("answer.csv", answer.replace(rows[1][2], "1.90712E+38"))
            refused = scheme.vouchers("settle", "--result", "answer.csv", code=2)
            self.assertIn("line 2, id: a spreadsheet has rounded", refused.stderr)

            lines = [";".join(f'"{cell}"' for cell in reversed(row)) for row in rows]
            scheme.write("answer.csv", "\ufeff" + "\r\n\r\n".join(lines))
            self.assertIn('"paid":1', scheme.vouchers("settle", "--result", "answer.csv").stdout)


class Output(unittest.TestCase):
    def assert_creates_private_file(self, path, run):
        """Returns the file's first row."""
        stdout = run("--out", path).stdout
        text = path.read_text()
        self.assertEqual(path.stat().st_mode & 0o777, 0o600)
        self.assertIn("File exists", run("--out", path, code=2).stderr)
        self.assertEqual(path.read_text(), text)
        self.assertNotIn(text.splitlines()[1], stdout)
        return next(csv.DictReader(text.splitlines()))

    def test_codes_are_written_only_to_a_private_file(self):
        with Scheme(nodes=1) as scheme:

            def print_notes(*out, code=0):
                files = ["--terms=terms.toml", "--secret-file=secret", "--signing-key=sign.key"]
                notes = ["--url=https://a.example", "--series=A", "--amount=1000", "--count=2"]
                return scheme.run("paper", "print", *files, *notes, *out, code=code)

            self.assertIn("--out", print_notes(code=2).stderr)
            note = self.assert_creates_private_file(scheme.directory / "notes.csv", print_notes)
            self.assertEqual(note["serial"], "A-1000-0000001")

    def test_opening_ids_are_written_only_to_a_private_file(self):
        with Scheme(nodes=1) as scheme:

            def ids(*out, code=0):
                return scheme.vouchers("ids", "--wallets", "wallets", *out, code=code)

            scheme.write("wallets", "7\n")
            printed = ids().stdout
            self.assertEqual(printed.splitlines()[0], "wallet,account_id,trust_account_id")
            wallet = self.assert_creates_private_file(scheme.directory / "ids.csv", ids)
            self.assertNotIn(wallet["opening_transfer_id"], printed)
