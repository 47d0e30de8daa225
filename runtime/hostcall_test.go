package runtime_test

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
)

// TestHostServicesCalledFromJavaScriptEnforceLimits checks the host services from inside the engine: the snapshot, and
// the limits that a reference runtime does not have. The differential suite checks their results.
func TestHostServicesCalledFromJavaScriptEnforceLimits(t *testing.T) {
	need.LongOrRace(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadRoutes(t, r, "js", `
		import { createHash, generateKeyPairSync, scryptSync, sign, timingSafeEqual, verify } from 'node:crypto';
		import { connect } from 'node:net';
		import * as zlib from 'node:zlib';

		const hash = createHash('sha256').update(new Uint8Array(100_000));
		const { publicKey, privateKey } = generateKeyPairSync('ed25519');
		const signature = sign(null, 'message', privateKey);

		// Deflate blocks that end in a full flush can be repeated. Each expands to 1 MiB.
		const block = zlib.deflateRawSync(new Uint8Array(1 << 20), { finishFlush: zlib.constants.Z_FULL_FLUSH });
		const bomb = (mib) => Buffer.concat([...Array(mib).fill(block), zlib.deflateRawSync('')]);
		const expand = (mib) => new Response(bomb(mib)).body.pipeThrough(new DecompressionStream('deflate-raw'));

		const routes = {
			hash: () => hash.update('x').digest('hex'),
			key: () => verify(null, 'message', publicKey, signature),
			equal: () => timingSafeEqual(Uint8Array.of(1).buffer, Uint8Array.of(2).buffer),
			scrypt: () => scryptSync('a', 'b', 32, { N: 2 ** 20, maxmem: 2 ** 40 }),
			oversized: () => zlib.crc32(new Uint8Array(65 << 20)),
			zstd: () => zlib.zstdDecompressSync(zlib.zstdCompressSync('text')),
			bomb: () => zlib.inflateRawSync(bomb(1000)),
			collected: () => new Response(expand(1000)).arrayBuffer(),
			async streamed() {
				let size = 0;
				for await (const chunk of expand(200)) size += chunk.length;
				return (size >> 20) + ' MiB';
			},
			connect: () => new Promise((_, reject) => connect(1, '127.0.0.1').on('error', reject)),
		};`, perigee.Limits{})
	sum := fmt.Sprintf("%x", sha256.Sum256(append(make([]byte, 100_000), 'x')))
	for _, tt := range [][2]string{
		{"/hash", sum}, {"/hash", sum}, {"/key", "true"}, {"/equal", "false"}, {"/zstd", "text"},
		{"/scrypt", "caught RangeError: the operation needs"},
		{"/oversized", "caught RangeError: the data for one operation exceeds 64 MiB"},
		{"/bomb", "caught RangeError: the decompressed data exceeds"},
		{"/streamed", "200 MiB"},
		{"/connect", "caught Error: EACCES: outbound is not allowed"},
	} {
		if w, _, err := invoke(t, r, "js", get(tt[0])); err != nil || !strings.HasPrefix(w.Body.String(), tt[1]) {
			t.Errorf("%s: got %.200q, %v; want %q", tt[0], w.Body, err, tt[1])
		}
	}
	// Whether the engine can throw an exception depends on which of its allocations reaches the memory limit.
	w, _, err := invoke(t, r, "js", get("/collected"))
	if guest, ok := errors.AsType[*runtime.GuestError](err); (ok && guest.Kind != runtime.GuestMemory) || (!ok && !strings.HasPrefix(w.Body.String(), "caught ")) {
		t.Errorf("/collected: got %.200q, %v; want an exception or the memory limit", w.Body, err)
	}
}

// TestFuelLimitAndDeadlineInterruptHostOperations checks that fuel and the deadline end a request in the middle of a
// host operation.
func TestFuelLimitAndDeadlineInterruptHostOperations(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	const script = `
		const key = await crypto.subtle.importKey('raw', new Uint8Array(8), 'PBKDF2', false, ['deriveBits']);
		const routes = { slow: () => crypto.subtle.deriveBits({ name: 'PBKDF2', hash: 'SHA-512', salt: new Uint8Array(8), iterations: 1e7 }, key, 512) };`
	const wholeOperation = 5e9 // fuel
	loadRoutes(t, r, "fuel", script, perigee.Limits{Fuel: 20_000_000})
	loadRoutes(t, r, "time", script, perigee.Limits{})

	var guest *runtime.GuestError
	if _, usage, err := invoke(t, r, "fuel", get("/slow")); !errors.As(err, &guest) || guest.Kind != runtime.GuestFuel || usage.Fuel > 21_000_000 {
		t.Errorf("with a fuel limit: used %d, %v", usage.Fuel, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, usage, err := invoke(t, r, "time", get("/slow").WithContext(ctx)); err == nil || usage.Fuel > wholeOperation {
		t.Errorf("with a deadline: used %d, %v", usage.Fuel, err)
	}
}

// TestConnectionAwaitedAtStartupIsOpenedAgainForEachRequest checks that a program which waits for DNS and a connection
// while it starts continues in each request, with a connection of its own.
func TestConnectionAwaitedAtStartupIsOpenedAgainForEachRequest(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for n := 1; ; n++ {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(conn, fmt.Sprint("connection ", n))
			conn.Close()
		}
	}()
	var down atomic.Bool
	network := func(spec *runtime.Spec) {
		spec.Resolve = func(_ context.Context, recordType, name string) ([]string, error) {
			return map[string][]string{"SRV _db._tcp.test": {"0 0 5432 db.test."}, "IP db.test": {"127.0.0.2"}}[recordType+" "+name], nil
		}
		spec.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			if address != "db.test:5432" || down.Load() {
				return nil, fmt.Errorf("%s is down", address)
			}
			return new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
		}
	}
	const prelude = `
		import dns from 'node:dns/promises';
		import { createServer } from 'node:http';
		import { connect } from 'node:net';
		async function greet() {
			const [{ name, port }] = await dns.resolveSrv('_db._tcp.test');
			return String(await connect(port, (await dns.lookup(name)).address).toArray());
		}`
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadJavaScript(t, r, "await", prelude+`const text = await greet(); export default () => new Response(text);`, perigee.Limits{}, network)
	loadJavaScript(t, r, "listen", prelude+`greet().then((text) => createServer((_, res) => res.end(text)).listen(80));`, perigee.Limits{}, network)
	for i, id := range []perigee.RevisionID{"await", "await", "listen", "listen"} {
		if w, _, err := invoke(t, r, id, get("/")); err != nil || w.Body.String() != fmt.Sprint("connection ", i+1) {
			t.Errorf("request %d to %s: got %q, %v", i+1, id, w.Body, err)
		}
	}
	down.Store(true)
	if w, _, err := invoke(t, r, "await", get("/")); err == nil && w.Code < 500 {
		t.Errorf("without the server: got status %d", w.Code)
	}
}

// BenchmarkHostCrypto runs the same program on Perigee and on Node.js, and prints the median times and their ratios.
// `make bench-crypto` runs it.
func BenchmarkHostCrypto(b *testing.B) {
	need.Tool(b, "node")
	const script = `
		import { createHash } from 'node:crypto';
		async function median(runs, operation) {
			const times = [];
			while (times.length < runs) {
				const start = performance.now();
				await operation();
				times.push(performance.now() - start);
			}
			return times.sort((a, b) => a - b)[runs >> 1];
		}
		const routes = {
			async measure() {
				const [data, salt] = [new Uint8Array(1e6).fill(7), new Uint8Array(16)];
				const key = await crypto.subtle.importKey('raw', salt, 'PBKDF2', false, ['deriveBits']);
				return JSON.stringify([
					await median(15, () => crypto.subtle.deriveBits({ name: 'PBKDF2', hash: 'SHA-256', salt, iterations: 1e5 }, key, 256)),
					await median(101, () => crypto.subtle.digest('SHA-256', data)),
					await median(101, () => createHash('sha256').update(data).digest()),
				]);
			},
		};`
	r := open(b, runtime.Config{Dir: enginetest.CodeDir(b)})
	loadRoutes(b, r, "js", script, perigee.Limits{})
	w, _, err := invoke(b, r, "js", get("/measure"))
	node := exec.Command("node", "--input-type=module")
	node.Stdin = strings.NewReader(script + "console.log(await routes.measure());")
	reference, nodeErr := node.Output()
	var ours, theirs [3]float64
	if err := errors.Join(err, nodeErr, json.Unmarshal(w.Body.Bytes(), &ours), json.Unmarshal(reference, &theirs)); err != nil {
		b.Fatalf("%v; the response was %q", err, w.Body)
	}
	for i, name := range []string{"pbkdf2_100k", "sha256_1mb", "sha256_1mb_createhash"} {
		fmt.Printf("FIGURE %[1]s_ms %.2[2]f\nFIGURE %[1]s_node_ms %.2[3]f\nFIGURE %[1]s_ratio %.2[4]f\n", name, ours[i], theirs[i], ours[i]/theirs[i])
	}
}
