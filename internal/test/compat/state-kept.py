"""state-kept.py OLD NEW DIR is run by state-kept.sh with the released binary, the current one and a scratch directory.

It populates two nodes of OLD, starts them with NEW after stopping fra-1 and killing wdc-1, and restores OLD's backup with NEW.
Each node is the primary of one function with a standby and one without, so that replication cannot hide data loss.

The checks use only HTTPS and the command line, so any storage engine that follows docs/data/state.md and docs/write/triggers.md passes.
Transient failures (no connection, 5xx, a failed command) are retried for RETRY_TIMEOUT seconds.
"""
import base64
import copy
import hashlib
import hmac
import http.client
import json
import os
import random
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import quote

OLD, NEW, WORK = (Path(a).absolute() for a in sys.argv[1:])
HERE, NET = Path(__file__).absolute().parent, os.environ["NET"]
COMPILED = OLD.parent / "code"  # caches OLD's compiled JavaScript engine between runs
RETRY_TIMEOUT = int(os.environ.get("RETRY_TIMEOUT", 300))
SOON = 30  # seconds: a ttl and a delay that begin under OLD and end under NEW
HOOK_SECRET, QUEUE_KEY = b"hook-secret", "queue-key"
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE
BEGAN, ENDING = time.monotonic(), threading.Event()
ODD_KEYS = ["with space", "Köln/東京/🙂", "a", "A", "a/b", "a//b", "a/b/", "/a", "a.b", "a=2Eb", "=", "*", ">", "a/*/>", "100%", "q?x=1&y#z", "a+b",
            "back\\slash", '"quoted"', "line\nbreak\t", "nul\0inside", "nul", "e\u0301", "\u00e9", "007", "7", "k" * 1024]
MANIFEST = f"""source = "keeper.ts"
on = [
  {{ queue = "prompt", path = "/take", retry = 1000, key = "sha256:{hashlib.sha256(QUEUE_KEY.encode()).hexdigest()}" }},
  {{ queue = "held", path = "/held", retry = 1000 }},
  {{ queue = "dying", path = "/held-once", retry = 0 }},
  {{ state = "watched", path = "/changed", retry = 1000 }},
  {{ webhook = "github", secret = "HOOK", path = "/hook", retry = 1000 }},
]
[limits]
timeout = "5m"
[state]
plain = {{}}
seen = {{}}
watched = {{}}
busy = {{}}
versions = {{ history = 3 }}
lasting = {{ ttl = "30d" }}
brief = {{ ttl = "{SOON}s" }}
"""


class CheckFailed(Exception):
    """A result that violates compatibility."""


class TransientFailure(CheckFailed):
    """A failure that may go away on retry."""


def same(what, got, want, error=CheckFailed):
    """Check that got matches want. Objects in got may have additional keys."""
    if isinstance(want, dict) and isinstance(got, dict):
        for k in want:
            same(f"{what}: {k!r:.50}", got.get(k), want[k], error)
    elif isinstance(want, list) and isinstance(got, list):
        for i, (g, w) in enumerate(zip(got, want)):
            same(f"{what}: entry {i}", g, w, error)
        same(f"{what}: the number of entries", len(got), len(want), error)
    elif got != want:
        raise error(f"{what} is {got!r:.150}, not {want!r:.150}")


def patiently(do):
    end = time.monotonic() + RETRY_TIMEOUT
    while True:
        try:
            return do()
        except TransientFailure as e:
            if time.monotonic() > end or ENDING.wait(0.5):
                raise CheckFailed(f"after {RETRY_TIMEOUT} s: {e}") from None


def becomes(what, get, want):
    patiently(lambda: same(what, get(), want, TransientFailure))


def each(items, do):
    """Run concurrently, because most of the time is spent waiting."""
    pool = ThreadPoolExecutor(len(items))
    try:
        return list(pool.map(do, items))
    finally:
        pool.shutdown(wait=False)


def run(program, *args, stdin=b""):
    what = " ".join(map(str, args))
    try:
        done = subprocess.run([program, *args], input=stdin, capture_output=True, timeout=RETRY_TIMEOUT + 300, cwd=WORK)
    except subprocess.TimeoutExpired:
        raise CheckFailed(f"perigee {what} timed out") from None
    if done.returncode:
        raise (CheckFailed if done.returncode == 2 else TransientFailure)(f"perigee {what}: {done.stderr.decode(errors='replace').strip()[-400:]}")
    return done.stdout


def sha(value):
    return hashlib.sha256(value).hexdigest()


class Node:
    def __init__(self, region, number, folder=None):
        self.region, self.id, self.ip, self.dir = region, region + "-1", f"{NET}.{number}", WORK / (folder or region)
        self.program, self.process = OLD, None
        ports = {"http": 8080, "https": 8443, "admin-http": 9443, "listen": 7443, "advertise": 7443}
        self.flags = [f"--{flag}={self.ip}:{port}" for flag, port in ports.items()]
        self.dir.mkdir()

    def ready(self):
        """Return the status of /readyz, or None if the node is unreachable."""
        with suppress(OSError, http.client.HTTPException):
            c = http.client.HTTPConnection(self.ip, 9443, timeout=10)
            c.request("GET", "/readyz", headers={"Connection": "close"})
            return c.getresponse().status

    def start(self, program, *flags):
        with open(self.dir / "log", "ab") as log:
            self.process = subprocess.Popen([program, "node", "run", *flags], cwd=self.dir, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.program = program

        def status():
            if self.process.poll() is not None:
                raise CheckFailed(f"{self.id} ended: {(self.dir / 'log').read_text(errors='replace')[-400:].strip()}")
            return self.ready()
        becomes(f"/readyz of {self.id}", status, 200)

    def stop(self):
        self.process.terminate()
        becomes(f"whether {self.id} has stopped", lambda: self.process.poll() is not None, True)
        self.process = None

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def cli(self, *args, stdin=b""):
        return patiently(lambda: run(self.program, "--config", self.dir / "node.toml", "--key", WORK / "fra/operator.key", *args, stdin=stdin))

    def json(self, *args):
        return json.loads(self.cli("--json", *args))

    def deploy(self, name, manifest, file):
        folder = WORK / "fn" / name
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(HERE / "testdata/fn" / file, folder / file)
        consent = 'compatibility = "0.10"\n' if self.program == NEW else ""
        (folder / "perigee.toml").write_text(f'name = "{name}"\n{consent}{manifest}')
        if "HOOK" in manifest and self.program == OLD:
            self.cli("secret", "set", name, "HOOK", "--dir", folder, stdin=HOOK_SECRET)
        self.cli("deploy", folder, "--rollout", "all", "--timeout", "5m")

    def https(self, function, path="/", body=None, headers={}):
        c = http.client.HTTPConnection(function + ".fn.example.com", 8443)
        try:
            c.sock = TLS.wrap_socket(socket.create_connection((self.ip, 8443), RETRY_TIMEOUT), server_hostname=c.host)
            c.request("GET" if body is None else "POST", path, body, headers)
            r = c.getresponse()
            text = r.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as e:
            raise TransientFailure(f"{function}{path} at {self.id}: {e!r}") from None
        finally:
            c.close()
        if r.status >= 300:
            raise TransientFailure(f"{function}{path} at {self.id}: {r.status} {text.strip():.300}")
        return r.status, text


def request(method, bucket, key="", query="", body=None, headers={}, kind="state"):
    r = {"method": method, "url": f"http://{bucket}.{kind}.internal/{quote(key, safe='')}{query and '?' + query}", "headers": headers}
    return r if body is None else {**r, "body": base64.b64encode(body).decode()}


def message(id):
    return id.encode() + b" \xff\x00 is no text"


class Keeper:
    """A deployment of fn/keeper.ts and its expected data."""

    def __init__(self, home, standby=None):
        self.name = f"{home.region}-{'copied' if standby else 'alone'}"
        self.home, self.standby, self.via = home, standby, home
        self.values = {}  # (bucket, key): the expected GET response
        self.lists = {}  # bucket: its keys in their order
        self.etags = set()  # every ETag that the key "swapped" has had
        self.hooks, self.held, self.acknowledged = [], [], []

    @property
    def admin(self):
        """Return a node that may store the state, as the state commands require."""
        return self.via if self.standby or self.via.region == self.home.region else self.home

    def snapshot(self):
        k = copy.copy(self)
        k.__dict__.update({name: copy.deepcopy(v) for name, v in vars(self).items() if not isinstance(v, Node)})
        return k

    def deploy(self, greeting, more=""):
        pin = json.dumps([n.region for n in (self.home, self.standby) if n])
        self.home.deploy(self.name, f'{MANIFEST}{more}\n[placement]\npin = {pin}\n[env]\nGREETING = "{greeting}"\n', "keeper.ts")
        self.greeting = greeting
        self.answers()

    def answers(self):
        becomes(f"the response of {self.name}", lambda: self.via.https(self.name)[1], f"{self.greeting} from TypeScript")

    def ask_once(self, *requests):
        answers = json.loads(self.via.https(self.name, "/ask", json.dumps(requests).encode())[1])
        for r, a in zip(requests, answers):
            if a["status"] >= 500 or a["status"] in (400, 429):  # 400: the node does not know the bucket yet
                raise TransientFailure(f"{self.name}: {r['method']} {r['url']:.80}: {a['status']} {a['text'].strip():.300}")
        return answers

    def ask(self, *requests):
        """Twelve at a time: under OLD, the 17th fetch of a request may fail."""
        return [a for i in range(0, len(requests), 12) for a in patiently(lambda: self.ask_once(*requests[i:i + 12]))]

    def get(self, bucket, key="", query=""):
        return self.ask(request("GET", bucket, key, query))[0]

    def remember(self, bucket, values):
        for (key, value), a in zip(values.items(), self.ask(*(request("GET", bucket, key) for key in values))):
            same(f"{self.name}: {bucket}/{key!r:.40} just written", a, {"status": 404} if value is None else {"status": 200, "sha256": sha(value)})
            self.values[bucket, key] = {k: a[k] for k in (["status"] if value is None else ["status", "sha256", "etag", "type", "modified"])}

    def write(self, bucket, values, type="text/plain"):
        """None removes a key."""
        self.ask(*(request("DELETE", bucket, k) if v is None else request("PUT", bucket, k, body=v, headers={"content-type": type}) for k, v in values.items()))
        self.remember(bucket, values)

    def listing(self, bucket, prefix=""):
        keys, page = [], {"next": None}
        while page.get("next") != "":
            query = f"limit=100&prefix={quote(prefix, safe='')}" + (f"&from={quote(page['next'], safe='')}" if page["next"] else "")
            page = {"next": "", **json.loads(self.get(bucket, query=query)["text"])}
            keys += [[k["key"], k["etag"], k["size"]] for k in page["keys"]]
        return keys

    def export(self, *flags):
        lines = map(json.loads, self.admin.cli("state", "export", self.name, "plain", *flags).splitlines())
        return sorted([e["key"], e["etag"], sha(e["value"].encode() if "value" in e else base64.b64decode(e.get("base64", "")))] for e in lines)

    def history(self):
        etags = [k["etag"] for k in json.loads(self.get("versions", "page", "history")["text"])["keys"]]
        return [[e, a["text"]] for e, a in zip(etags, self.ask(*(request("GET", "versions", "page", "version=" + quote(e)) for e in etags)))]

    def send(self, queue, id, query=""):
        a, = self.ask(request("POST", queue, "", query, message(id), {"ce-id": id, "ce-colour": "blue", "content-type": "application/x-note"}, "queue"))
        same(f"{self.name}: sending {id} ({a['text'].strip()}): the class of the status", a["status"] // 100, 2)

    def peek(self, queue, *flags):
        return {m["id"]: m for m in self.admin.json("queue", "peek", self.name, queue, "-n", "100", *flags)}

    def arrives(self, key):
        becomes(f"{self.name}: whether it got '{key}'", lambda: self.get("seen", key)["status"] == 200, True)
        return json.loads(self.get("seen", key)["text"])

    def delivered(self, id):
        same(f"{self.name}: message {id}", self.arrives("queue " + id), {"sha256": sha(message(id)), "type": "application/x-note", "colour": "blue"})

    def hook(self, id):
        body = json.dumps({"delivery": id}).encode()
        headers = {"X-GitHub-Delivery": id, "X-GitHub-Event": "push", "X-Hub-Signature-256": "sha256=" + hmac.new(HOOK_SECRET, body, "sha256").hexdigest()}
        return patiently(lambda: self.via.https(self.name, "/hook", body, headers))[0]

    def move(self, to):
        self.was_copy = to is self.standby
        if self.admin.json("state", "ls", self.name)["homes"].get(self.name, {}).get("node") != to.id:
            self.admin.cli("state", "move", self.name, to.id)

    def fill(self):
        self.deploy("first", "dropped = {}")
        self.write("dropped", {"left": b"in a bucket that the manifest has no more"})
        self.dropped = self.values.pop(("dropped", "left"))
        self.move(self.home)
        self.deploy("second")
        many = "".join(json.dumps({"key": f"many/{i % 7}/{i}", "value": f"value {i}"}) + "\n" for i in range(250))
        self.admin.cli("state", "import", self.name, "plain", stdin=many.encode())
        self.write("plain", {key: b"of " + key.encode() for key in ODD_KEYS})
        self.write("plain", {"empty": b"", "bytes": bytes(range(256)), "removed": b"x", "again": b"x", "swapped": b"x", "counter": b"40"}, "application/x-odd; v=1")
        self.write("plain", {"removed": None, "again": None})
        self.write("plain", {"again": b"written after it was removed"})
        large = random.Random(self.name).randbytes(1_500_000 if self.standby else 8_000_000)
        self.admin.cli("state", "put", self.name, "plain", "large", "--type", "image/png", stdin=large)
        self.remember("plain", {"large": large})
        self.write("lasting", {"session": b"for thirty days"})
        for i in range(5):
            self.write("versions", {"page": b"version %d" % i})
        self.versions = self.history()
        same(f"{self.name}: the length of the history", len(self.versions), 4)
        self.send("prompt", "done")
        self.send("prompt", "tomorrow", "delay=24h")
        self.send("dying", "dead")
        self.delivered("done")
        becomes(f"{self.name}: dead messages", lambda: list(self.peek("dying", "--dead")), ["dead"])
        becomes(f"{self.name}: delayed messages", lambda: list(self.peek("prompt")), ["tomorrow"])
        self.tomorrow, self.dead = self.peek("prompt"), self.peek("dying", "--dead")
        self.change("old")

    def change(self, word):
        """Exercise every operation again on top of the existing data."""
        def swap(etag, value):
            return self.ask(request("PUT", "plain", "swapped", body=value, headers={"if-match": etag}))[0]["status"]
        etag = self.values["plain", "swapped"]["etag"]
        self.etags.add(etag)
        swap(etag, word.encode())  # a retry returns 412, so check the value instead
        same(f"{self.name}: the value after If-Match with the remembered ETag", self.get("plain", "swapped")["text"], word)
        for etag in self.etags:
            same(f"{self.name}: If-Match with the outdated ETag {etag}", swap(etag, b"wrong"), 412)

        def add():
            before, after = (int(a["text"]) for a in self.ask_once(request("GET", "plain", "counter"), request("POST", "plain", "counter", "add=2")))
            same(f"{self.name}: the counter", after, before + 2, TransientFailure)
            return b"%d" % after
        self.remember("plain", {"swapped": word.encode(), "counter": patiently(add)})
        self.write("plain", {"new/" + word: word.encode(), f"many/0/{7 * len(self.hooks)}": None})
        self.write("versions", {"page": word.encode()})
        before, self.versions = self.versions, self.history()
        earlier = [v for v in self.versions if v[1] != word]  # a retried write evicts one more history entry
        same(f"{self.name}: the history after a write", [len(self.versions), earlier], [4, before[:len(earlier)]])
        self.write("watched", {word: b"x"})
        self.send("held", word)
        self.held.append(word)
        self.hook(word)
        self.hooks.append(word)
        patiently(lambda: self.via.https(self.name, "/.well-known/perigee/queue/prompt", b"x", {"Authorization": "Bearer " + QUEUE_KEY, "ce-id": "outside-" + word}))
        for key in "state " + word, "webhook " + word, "queue outside-" + word:
            self.arrives(key)
        touched = {"swapped", "counter", "new/" + word, f"many/0/{7 * (len(self.hooks) - 1)}"}
        before, self.lists = self.lists, {prefix: self.listing("plain", prefix) for prefix in ("", "a/", "many/3/1")}
        for prefix in before:
            same(f"{self.name}: keys that were not written", *([k for k in keys[prefix] if k[0] not in touched] for keys in (self.lists, before)))
        self.exported = self.export()

    def check_values(self, headers={}, error=CheckFailed):
        for (bucket, key), a in zip(self.values, self.ask(*(request("GET", *name, headers=headers) for name in self.values))):
            same(f"{self.name} through {self.via.id}: {bucket}/{key!r:.40}", a, self.values[bucket, key], error)

    def check(self, via):
        self.via = via
        self.answers()
        self.check_brief()
        self.check_values()
        for prefix, keys in self.lists.items():
            same(f"{self.name}: the keys with prefix {prefix!r}", self.listing("plain", prefix), keys)
        same(f"{self.name}: state export", self.export(), self.exported)
        history = self.history()
        if self.was_copy:  # a standby of OLD writes recent entries again when it reconnects, and they push earlier values out
            same(f"{self.name}: the history of the copy", history[:1] + [v for v in history if v not in self.versions], self.versions[:1])
        else:
            same(f"{self.name}: the history", history, self.versions)
        same(f"{self.name}: acknowledged writes that are lost", sorted(set(self.acknowledged) - {k[0] for k in self.listing("busy")}), [])
        self.send("prompt", "done", "delay=24h")
        waiting = self.peek("prompt")
        same(f"{self.name}: whether a duplicate of a delivered message is queued", "done" in waiting, False)
        same(f"{self.name}: delayed messages", waiting, self.tomorrow)
        same(f"{self.name}: dead messages", self.peek("dying", "--dead"), self.dead)
        becomes(f"{self.name}: waiting messages", lambda: sorted(self.peek("held")), sorted(self.held))  # each delivery attempt rewrites them
        for id in self.hooks:
            same(f"{self.name}: the status for duplicate webhook '{id}'", self.hook(id), 200)

    def check_copy(self):
        def exported():
            kept = self.admin.json("state", "ls", self.name)["buckets"]
            ids = [b["id"] for b in kept if (b["bucket"], b["node"], b["role"]) == ("plain", self.standby.id, "copy")]
            return self.export("--id", ids[0]) if ids else None
        if self.standby:
            becomes(f"{self.name}: the copy on {self.standby.id}", exported, self.exported)

    def start_clocks(self):
        self.brief_from = time.time()
        self.ask(request("PUT", "brief", "code", body=b"123456"))
        self.brief_until = time.time() + SOON + 1
        self.send("prompt", "soon", f"delay={SOON}s")

    def check_brief(self):
        asked = time.time()
        value, note = self.ask(request("GET", "brief", "code"), request("GET", "seen", "queue soon"))
        if time.time() < self.brief_from + SOON - 1:
            same(f"{self.name}: a value before the end of its ttl", value["text"], "123456")
            same(f"{self.name}: whether a delayed message came early", note["status"] == 200, False)
        elif asked > self.brief_until:
            same(f"{self.name}: the status of a value after the end of its ttl", value["status"], 404)

    def sent_again(self, queue, id):
        """Check that a message is delivered, or is intact in the queue if an attempt during startup caused a long backoff."""
        def settled():
            if self.get("seen", "queue " + id)["status"] == 200:
                return self.delivered(id)
            m = self.peek(queue).get(id, {})
            if m.get("status", 500) == 500:  # not tried yet, or refused by the function itself
                raise TransientFailure(f"{self.name}: message '{id}' does not arrive; `queue peek` says {m}")
            same(f"{self.name}: the body of message '{id}'", base64.b64decode(m["base64"]), message(id))
        patiently(settled)

    def drain(self):
        """Check that messages queued under OLD are delivered."""
        self.ask(request("PUT", "seen", "open", body=b"x"))
        self.admin.cli("queue", "retry", self.name, "dying")
        for id in self.held:
            self.sent_again("held", id)
        self.sent_again("prompt", "soon")

        def revived():
            if self.get("seen", "queue dead")["status"] != 200:  # its single attempt may fail on a busy node
                self.admin.cli("queue", "retry", self.name, "dying")
                raise TransientFailure(f"{self.name}: the dead message does not arrive after `queue retry`")
        patiently(revived)
        self.delivered("dead")
        time.sleep(max(0, self.brief_until + 0.1 - time.time()))
        self.check_brief()

    def redeploy(self):
        self.admin.cli("rollback", self.name)
        self.greeting = "first"
        self.answers()
        becomes(f"{self.name}: the bucket that is declared again", lambda: self.get("dropped", "left"), self.dropped)
        self.deploy("third")
        self.check_values()


@contextmanager
def writing(keepers):
    """Write continuously in the background. Writes may be rejected, but acknowledged ones must survive."""
    stop = threading.Event()

    def write(k):
        while not stop.wait(0.2):
            key = str(time.time_ns())
            with suppress(CheckFailed):
                if k.ask_once(request("PUT", "busy", key, body=b"x"))[0]["status"] == 204:
                    k.acknowledged.append(key)
    threads = [threading.Thread(target=write, args=[k], daemon=True) for k in keepers]
    for t in threads:
        t.start()
    try:
        time.sleep(1)
        yield
    finally:
        stop.set()
    for t in threads:
        t.join()


def runs(node, function):
    """Return the finished runs of a schedule, keyed by scheduled time."""
    return {r["slot"]: r for s in node.json("cron", "ls", function) for r in s["runs"] or [] if r.get("ended")}


def warnings(node):
    return [p["message"] for p in node.json("status").get("problems") or [] if p["severity"] != "info"]


def hours(node):
    report = node.json("usage", "counted", "--hours", "3")
    if report.get("missing"):
        raise TransientFailure(f"usage lacks {report['missing']}")
    return sorted([r[k] for k in ("hour", "account", "region", "caller", "revision", "requests", "fuel", "bytes_out")] for r in report["rows"])


class Story:
    def __init__(self):
        self.nodes = Node("fra", 11), Node("wdc", 12), Node("fra", 13, "restored")
        self.doing, self.judging = "", False

    @contextmanager
    def step(self, what):
        self.doing = what
        yield
        print(f"ok: {what} ({time.monotonic() - BEGAN:.0f} s)", flush=True)

    def check_runs(self, node, function):
        def kept():
            now = runs(node, function)
            if len(now) < 4:  # `cron ls` lists the last five runs, and one of them may be unfinished
                return now
            return {**{slot: r for slot, r in self.runs[function].items() if slot < min(now)}, **now}
        becomes(f"the runs of {function}", kept, self.runs[function])

    def check(self, keepers, via):
        each(keepers, lambda k: k.check(via))
        for function in self.runs:
            self.check_runs(via, function)
        becomes("usage by the hour", lambda: hours(via), self.hours)

    def tell(self):
        fra, wdc, restored = self.nodes
        keepers = [Keeper(fra), Keeper(wdc), Keeper(fra, wdc), Keeper(wdc, fra)]

        def count():
            for node in [fra, wdc] * 5:
                patiently(lambda: node.https("counted"))

        with self.step("the old release creates a cluster of two nodes"):
            for node in self.nodes:
                if node.ready():
                    raise CheckFailed(f"another process is listening on {node.ip}:9443: stop it, or choose other addresses with NET=")
            run(OLD, "cluster", "init", "--region", "fra", "--dir", fra.dir, "--domain", "fn.example.com", *fra.flags)
            fra.start(OLD)
            wdc.start(OLD, "--join", fra.json("token", "create", "--region", "wdc")["token"], *wdc.flags)
            for node in fra, wdc:
                node.deploy("clock-" + node.region, f'wasm = "env.wasm"\n[[on]]\ncron = "* * * * *"\n[placement]\npin = ["{node.region}"]\n', "env.wasm")
            fra.deploy("counted", 'wasm = "env.wasm"\naccount = "shop"\n[env]\nA = "1"\n', "env.wasm")
            count()
            for node in fra, wdc:  # a stop closes the hour, so that there are closed hours and an open one
                node.stop()
                if COMPILED.exists():
                    shutil.copytree(COMPILED, node.dir / "data/code", dirs_exist_ok=True)
                node.start(OLD)
            count()
        with self.step("the old release fills buckets and queues of four functions in TypeScript"):
            each([keepers[0::2], keepers[1::2]], lambda some: [k.fill() for k in some])
            each(keepers, Keeper.check_copy)
            if not COMPILED.exists():
                with suppress(OSError), tempfile.TemporaryDirectory(dir=OLD.parent) as new:
                    os.rename(shutil.copytree(fra.dir / "data/code", Path(new, "code")), COMPILED)
        with self.step("the old release runs schedules, counts usage and makes a backup"):
            for function in "clock-fra", "clock-wdc":
                becomes(f"whether {function} has run", lambda: bool(runs(fra, function)), True)
            self.runs = {function: runs(fra, function) for function in ("clock-fra", "clock-wdc")}
            self.hours = patiently(lambda: hours(fra))
            same("whether usage has 20 requests at least", sum(row[5] for row in self.hours) >= 20, True)
            each(keepers, Keeper.start_clocks)
            saved = [k.snapshot() for k in keepers if k.name != "wdc-alone"]  # fra-1 is not allowed to store wdc-alone

            def backup():
                (WORK / "backup").unlink(missing_ok=True)
                lacks = fra.json("backup", WORK / "backup")
                return sorted({*(lacks.get("missing") or []), *(lacks.get("stateless") or [])} - {"wdc-alone", "clock-wdc"})
            becomes("items missing from the backup", backup, [])

        self.judging = True
        with self.step("fra-1 is stopped and wdc-1 is killed during writes, and both start with the new binary"):
            with writing(keepers):
                wdc.kill()  # first, because fra-1 would hand its state over to it
                fra.stop()
            if os.environ.get("DAMAGE"):
                subprocess.run(os.environ["DAMAGE"], shell=True, cwd=wdc.dir, check=True)
            for node in fra, wdc:
                node.start(NEW)
        with self.step("both are upgraded: all data is readable, and can be changed"):
            self.check(keepers, wdc)
            each(keepers, lambda k: k.change("new"))
        with self.step("both are upgraded: the copies are current again, and replication is synchronous"):
            each(keepers, Keeper.check_copy)
            for k in keepers:
                want = {"guarantee": "standby" if k.standby else "single", "primary": k.home.id}
                becomes(f"the replication of {k.name}", lambda k=k: fra.json("state", "ls", k.name)["homes"][k.name].get("replication"), want)
            becomes("the warnings about state", lambda: "\n".join(m for m in warnings(fra) if "state of" in m), "")
        with self.step("a delayed message arrives after the upgrade, without another start"):
            each(keepers, lambda k: k.sent_again("prompt", "soon"))
        with self.step("both start a second time, and the standbys become primaries: all data is readable"):
            for node in fra, wdc:
                node.kill()
                node.start(NEW)
            each(keepers[2:], lambda k: k.move(k.standby))
            self.check(keepers, fra)
        with self.step("waiting, delayed and dead messages are sent, and a ttl ends"):
            each(keepers, Keeper.drain)
        with self.step("a rollback finds the removed bucket, and a new deploy the others"):
            each(keepers[:2], Keeper.redeploy)
        fra.kill()
        wdc.kill()
        with self.step("the new binary restores the old backup: all data is readable, and can be changed"):
            checked = subprocess.run([NEW, "restore", "--check", WORK / "backup"], capture_output=True, text=True, check=False)
            said = checked.stdout + checked.stderr
            same(f"the check of a backup without wdc-alone ({said})", [checked.returncode, "is valid" in said, "wdc-alone" in said], [1, True, True])
            run(NEW, "restore", WORK / "backup", "--region", "fra", "--key", fra.dir / "operator.key", "--dir", restored.dir, *restored.flags)
            restored.start(NEW)
            for k in saved:
                restored.cli("secret", "set", k.name, "HOOK", stdin=HOOK_SECRET)
            each(saved, lambda k: (k.check(restored), k.change("restored"), k.drain()))
            self.check_runs(restored, "clock-fra")


def main():
    for s in signal.SIGTERM, signal.SIGINT, signal.SIGHUP:
        signal.signal(s, lambda *_: sys.exit(2))
    story = Story()
    try:
        story.tell()
    except Exception as e:  # includes responses with an unexpected structure
        print(f"{'FAULT' if story.judging else 'cannot run'}: {e if isinstance(e, CheckFailed) else repr(e)}\n  in the step: {story.doing}\n  files and logs: {WORK}", flush=True)
        return 1 if story.judging else 2
    finally:
        ENDING.set()
        for node in story.nodes:
            node.kill()
    shutil.rmtree(WORK, ignore_errors=True)
    print("0 faults")
    return 0


sys.exit(main())
