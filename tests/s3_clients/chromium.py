# needs: boto3
"""Chromium uploads and downloads from another origin. This file is the web application, with chromium_page.html."""
import http.server
import json
import os
import queue
import shutil
import subprocess
import threading
from pathlib import Path

import boto3
from botocore.config import Config

BROWSER = shutil.which(os.environ.get("CHROMIUM", "chromium"))
APP = "http://127.0.0.1:21300"
TIMEOUT_SECONDS = 300
# The browser reaches only loopback: it resolves no name, and does nothing in the background.
FLAGS = [
    "--headless",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-pings",
    f"--user-data-dir={Path('profile').resolve()}",
    *(["--no-sandbox"] if os.geteuid() == 0 else []),
]
# Without a region, boto3 signs URLs and forms with version 2.
del os.environ["AWS_DEFAULT_REGION"]
CLIENTS = {2: boto3.client("s3"), 4: boto3.client("s3", config=Config(signature_version="s3v4"))}
reports = queue.Queue()


class Application(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/done"):
            reports.put(self.path)
        self.answer("text/html", Path(__file__).with_name("chromium_page.html").read_bytes())

    def do_POST(self):
        """Takes a failure of the page, or calls a method of boto3 for it."""
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        if self.path == "/failed":
            reports.put(body)
            return
        version, method, parameters = json.loads(body)
        self.answer("application/json", json.dumps(getattr(CLIENTS[version], method)(**parameters), default=str).encode())

    def answer(self, content_type, body):
        self.send_response(200)
        self.send_header("content-type", content_type)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 21300), Application)
threading.Thread(target=server.serve_forever, daemon=True).start()
with open("chromium.log", "w") as log:
    browser = subprocess.Popen([BROWSER, *FLAGS, APP], stdout=log, stderr=log)
try:
    report = reports.get(timeout=TIMEOUT_SECONDS)
except queue.Empty:
    report = f"the page has not reported: {Path('chromium.log').read_text()}"
finally:
    browser.terminate()
    browser.wait()
assert report.startswith("/done?bucket=bucket&key=plain%2Fr%C3%A9sum%C3%A9%201.txt&etag=%22"), report
assert CLIENTS[4].get_object(Bucket="bucket", Key="plain/r\u00e9sum\u00e9 1.txt")["Body"].read() == b"plain"
