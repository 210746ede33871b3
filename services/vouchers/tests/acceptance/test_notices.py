"""The operator's notices, their feed, and the example that follows it, on real processes."""

import json
import sys
import unittest
import urllib.request
from xml.etree import ElementTree

from harness import ROOT, run, wait_for
from scheme import Scheme

ATOM = "{http://www.w3.org/2005/Atom}"
FOLLOWER = ROOT / "services/vouchers/examples/follow_notices.py"


def notice(time, en, resolved=False):
    return dict(at=f"2025-03-10T{time}:00+09:00", ko=f"공지 {time}", en=en, resolved=resolved)


def post(scheme, *notices):
    """Replaces the notice file, and waits until the first instance serves it."""
    sections = [
        f'[[notices]]\nat = {it["at"]}\nko = "{it["ko"]}"\nen = "{it["en"]}"\nresolved = {json.dumps(it["resolved"])}\n'
        for it in notices
    ]
    scheme.write("notice.toml", "".join(sections))
    newest_first = sorted(notices, key=lambda it: it["at"], reverse=True)
    wait_for("the reload of the notices", lambda: history(scheme) == newest_first)


def history(scheme, listener=0):
    return json.loads(scheme.request(scheme.instances[0].addresses[listener], "GET /v1/notices")[1])["notices"]


def feed_url(scheme, language, listener=0):
    return f"http://{scheme.instances[0].addresses[listener]}/v1/notices.atom?lang={language}"


class Notices(unittest.TestCase):
    def test_both_listeners_serve_the_history_and_the_feed_while_the_ledger_is_down(self):
        with Scheme(nodes=1) as scheme:
            scheme.jangbu("dev", "stop")
            down, up = notice("14:05", "Payments <b>& refunds are down."), notice("14:35", "Restored.", resolved=True)
            post(scheme, down)
            self.assertEqual(scheme.status()["notice"], down)
            post(scheme, down, up)
            self.assertIsNone(scheme.status()["notice"])

            for listener, language in enumerate(["ko", "en"]):
                self.assertEqual(history(scheme, listener), [up, down])
                with urllib.request.urlopen(feed_url(scheme, language, listener)) as response:
                    self.assertEqual(response.headers.get_content_type(), "application/atom+xml")
                    feed = ElementTree.parse(response)
                self.assertEqual(feed.findtext(f"{ATOM}updated"), up["at"])
                entries = [
                    (it.findtext(f"{ATOM}updated"), it.findtext(f"{ATOM}content"), it.find(f"{ATOM}category").attrib)
                    for it in feed.findall(f"{ATOM}entry")
                ]
                expected = [
                    (up["at"], up[language], dict(term="resolved")),
                    (down["at"], down[language], dict(term="ongoing")),
                ]
                self.assertEqual(entries, expected)
            for query in ("", "?lang=de", "?lang=en&since=1"):
                code, _ = scheme.request(scheme.instances[0].addresses[0], f"GET /v1/notices.atom{query}")
                self.assertEqual(code, 400, query)

            scheme.write("notice.toml", "[[notices]]\n")
            wait_for("the refusal of the file", lambda: "failed to reload the notices" in scheme.instances[0].output())
            self.assertEqual(history(scheme), [up, down])

    def test_the_follower_sends_each_notice_once_across_failures_and_restarts(self):
        with Scheme(nodes=1) as scheme:

            def follow(gateway="cat; echo", code=0):
                """Runs the follower once, and returns the texts that it has sent."""
                command = [sys.executable, FOLLOWER, feed_url(scheme, "en"), "sent", "sh", "-c", gateway]
                return run(*command, code=code, cwd=scheme.directory).stdout.splitlines()

            notices = [notice("09:00", "past")]
            post(scheme, *notices)
            self.assertEqual(follow(), [])

            notices += [notice("14:05", "down"), notice("14:35", "still down"), notice("15:05", "up", resolved=True)]
            post(scheme, *notices)
            fails_at_the_second = 'text=$(cat); [ "$text" != "still down" ] && echo "$text"'
            self.assertEqual(follow(fails_at_the_second, code=1), ["down"])
            self.assertEqual(follow(), ["still down", "up"])

            # The service restarts, the oldest notice is removed, one is corrected, and one is added out of order.
            scheme.instances.pop().stop()
            scheme.instances.append(scheme.serve())
            post(scheme, notice("14:05", "corrected"), *notices[2:], notice("14:20", "late"))
            self.assertEqual(follow(), ["late"])
            self.assertEqual(follow(), [])
