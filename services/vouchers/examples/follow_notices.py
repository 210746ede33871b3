"""Follows the voucher service's notice feed, and sends each notice to an SMS or push gateway once.

    follow_notices.py FEED_URL SENT_FILE COMMAND...

COMMAND receives the text on standard input, and the notice's id as its last argument. SENT_FILE lists the ids already
sent. Run this script from a timer, one run at a time. If a run fails, the next run continues where it stopped.
"""

import subprocess
import sys
import urllib.request
from pathlib import Path
from xml.etree import ElementTree

ATOM = "{http://www.w3.org/2005/Atom}"


def read_feed(url):
    """Returns the id and the text of each notice, oldest first."""
    with urllib.request.urlopen(url, timeout=10) as response:
        entries = ElementTree.parse(response).findall(f"{ATOM}entry")
    return [(entry.findtext(f"{ATOM}id"), entry.findtext(f"{ATOM}content")) for entry in reversed(entries)]


def follow(url, sent_file, command):
    notices = read_feed(url)
    if not sent_file.exists():
        # The first run only records the history, so that people aren't told about past outages.
        sent_file.write_text("".join(f"{notice_id}\n" for notice_id, _ in notices))

    # Ids are compared rather than times, because the operator can add a notice with an earlier time.
    sent = set(sent_file.read_text().split())
    for notice_id, text in notices:
        if notice_id not in sent:
            # A crash between these two steps repeats the notice. The gateway recognizes the repetition by its id.
            subprocess.run([*command, notice_id], input=text.encode(), check=True)
            with sent_file.open("a") as file:
                print(notice_id, file=file)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    follow(sys.argv[1], Path(sys.argv[2]), sys.argv[3:])
