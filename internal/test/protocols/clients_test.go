// Package protocols_test runs unchanged libSQL and S3 clients, and a browser, against a real node. `make test-protocols`
// installs them and runs it.
package protocols_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/s3test"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
)

// fixture is a node in a copy of testdata, with the function js. Its store remote is in SeaweedFS.
type fixture struct {
	launch.Node
	http      string // the port
	seaweed   *s3test.Server
	reference string // the output of s3.py for SeaweedFS
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func port(t *testing.T) string {
	free, err := freeport.Port("127.0.0.1")
	must(t, err)
	return free
}

func start(t *testing.T) *fixture {
	installed := os.Getenv("PERIGEE_PROTOCOL_CLIENTS")
	if installed == "" {
		t.Skip("differential test: run `make test-protocols`")
	}
	f := &fixture{seaweed: s3test.Start(t), http: port(t)}
	f.Node = launch.Node{Program: filepath.Join(installed, "..", "perigee"), Dir: t.TempDir(), Env: []string{
		"AWS_EC2_METADATA_DISABLED=true", "AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull, "RCLONE_CONFIG=" + os.DevNull,
		"CHECKPOINT_DISABLE=1", "PRISMA_SCHEMA_ENGINE_BINARY=" + need.Tool(t, "false"), // only Prisma Migrate needs that download
	}}
	must(t, os.CopyFS(f.Dir, os.DirFS("testdata")))
	must(t, os.Symlink(filepath.Join(installed, "node_modules"), filepath.Join(f.Dir, "node_modules")))
	listeners := launch.Listeners{Mesh: "127.0.0.1:" + port(t), HTTP: "127.0.0.1:" + f.http}
	must(t, f.Init(t.Context(), "fra", append(listeners.Flags(), "--domain", "localhost")...))
	settings, err := os.ReadFile(filepath.Join(f.Dir, "node.toml"))
	must(t, err)
	f.write(t, "node.toml", fmt.Sprintf("s3_services = [{ name = 'weed', region = 'fra', endpoint = %q, bucket = %q, credentials = %q }]\ncontainers.socket = %q\n%s",
		f.seaweed.Endpoint, f.seaweed.Bucket, f.seaweed.Credentials, sandboxtest.Start(t), settings))
	node, err := launch.Start(f.Server(t.Context()))
	must(t, err)
	t.Cleanup(node.Kill)
	must(t, node.Await(t.Context(), time.Minute, func(ctx context.Context) error {
		_, err := f.Run(ctx, "ls")
		return err
	}))
	f.run(t, "deploy js")
	return f
}

func (f *fixture) write(t *testing.T, name, text string) {
	must(t, os.MkdirAll(filepath.Dir(filepath.Join(f.Dir, name)), 0o755))
	must(t, os.WriteFile(filepath.Join(f.Dir, name), []byte(text), 0o600))
}

// run runs perigee, and checks that its output contains some texts.
func (f *fixture) run(t *testing.T, arguments string, want ...string) string {
	t.Helper()
	out, err := f.Run(t.Context(), strings.Fields(arguments)...)
	must(t, err)
	for _, text := range want {
		if !strings.Contains(out, text) {
			t.Errorf("the output of %s lacks %q:\n%s", arguments, text, out)
		}
	}
	return out
}

func TestUnchangedClientsWork(t *testing.T) {
	f := start(t)
	t.Run("libsql", func(t *testing.T) { f.run(t, "sql proxy js main -- node libsql.ts") })
	t.Run("drizzle", f.testDrizzle)
	t.Run("prisma", func(t *testing.T) {
		f.run(t, "sql proxy js main -- node_modules/.bin/prisma generate")
		f.run(t, "sql proxy js main -- node prisma.ts")
	})
	for _, store := range []string{"files", "remote"} {
		t.Run("boto3/"+store, func(t *testing.T) { f.compareWithSeaweedFS(t, f.run(t, "blob proxy js "+store+" -- python3 s3.py")) })
		t.Run("aws-sdk/"+store, func(t *testing.T) { f.run(t, "blob proxy js "+store+" -- node aws.ts") })
		t.Run("rclone/"+store, func(t *testing.T) { f.testRclone(t, "perigee:"+store+"/rclone") })
	}
	t.Run("browser", f.testBrowser)
	t.Run("container/node", f.testNodeContainer)
	t.Run("container/python", f.testPythonContainer)
}

func (f *fixture) testDrizzle(t *testing.T) {
	const kit = " -- node_modules/.bin/drizzle-kit "
	f.run(t, "sql proxy js pushed"+kit+"push", "Changes applied")
	f.run(t, "sql proxy js pushed"+kit+"push", "No changes detected")
	f.run(t, "sql proxy js migrated"+kit+"generate")
	f.run(t, "sql proxy js migrated"+kit+"migrate")
	f.run(t, "sql proxy js migrated -- node drizzle.ts")
	f.run(t, "sql proxy js pushed"+kit+"pull", "2 tables fetched")
}

func (f *fixture) testRclone(t *testing.T, remote string) {
	const rclone = "blob proxy js -- rclone --retries 1 --low-level-retries 1 --s3-upload-cutoff 5M --s3-copy-cutoff 5M --s3-list-chunk 2 "
	for name, text := range map[string]string{"empty": "", "a b+c&é%.txt": "tea", "d/e/f": "f", "d/large": strings.Repeat(rand.Text(), 450_000)} {
		f.write(t, "tree/"+name, text)
	}
	f.run(t, rclone+"sync tree "+remote+"/one")
	f.run(t, rclone+"sync -v tree "+remote+"/one", "nothing to transfer")
	f.run(t, rclone+"move "+remote+"/one "+remote+"/two")
	f.run(t, rclone+"check --download tree "+remote+"/two", "4 matching files")
	f.run(t, rclone+"purge "+remote)
	f.run(t, rclone+"size "+remote, "Total objects: 0")
}

// differences has the expected results of the cases in which SeaweedFS 4.18 is wrong. It ignores a CRC in a header, keeps
// replaced metadata, has another code for a missing source, and lists a key twice if the marker needs encoding.
var differences = map[string]string{
	"wrong CRC":          "400 BadDigest",
	"after wrong sums":   "404 404",
	"after REPLACE":      `200 "781e5e245d69b566979b86e28d23f2c7" {'new': '1'} 781e5e245d69b566979b86e28d23f2c7`,
	"copy missing":       "404 NoSuchKey",
	"list_objects flat":  "[[['list/a', 1], ['list/b/1', 3]], None, None, " + laterPages,
	"list_objects after": "[" + laterPages,
}

const laterPages = "[['list/b/2', 3], ['list/c d+e%&<é', 10]], None, None, [['list/f/g/h', 5], ['list/i', 1]], None, None]"

// tool runs another program than perigee, and returns its standard output.
func (f *fixture) tool(t *testing.T, command ...string) string {
	t.Helper()
	c := exec.CommandContext(t.Context(), command[0], command[1:]...)
	c.Dir, c.Env, c.Stderr = f.Dir, append(os.Environ(), f.Env...), t.Output()
	out, err := c.Output()
	must(t, err)
	return strings.TrimSpace(string(out))
}

// compareWithSeaweedFS checks the output of s3.py.
func (f *fixture) compareWithSeaweedFS(t *testing.T, output string) {
	if f.reference == "" {
		f.reference = f.tool(t, "env", "-u", "AWS_ACCESS_KEY_ID", "-u", "AWS_PROFILE", "AWS_ENDPOINT_URL_S3="+f.seaweed.Endpoint,
			"AWS_SHARED_CREDENTIALS_FILE="+f.seaweed.Credentials, "BUCKET_NAME="+f.seaweed.Bucket, "python3", "s3.py")
	}
	results := map[string]string{}
	for line := range strings.SplitSeq(output, "\n") {
		name, result, _ := strings.Cut(line, ": ")
		results[name] = result
	}
	for line := range strings.SplitSeq(f.reference, "\n") {
		name, want, _ := strings.Cut(line, ": ")
		if want := cmp.Or(differences[name], want); results[name] != want {
			t.Errorf("%s:\n got %s\nwant %s", name, results[name], want)
		}
	}
}

// deployContainer deploys the directory in-BASE on a base image, with a database and a store but no variables for them.
func (f *fixture) deployContainer(t *testing.T, base, command string) {
	script, err := filepath.Abs("../containers/base.sh")
	must(t, err)
	f.write(t, "in-"+base+"/perigee.toml", fmt.Sprintf(`name = "in-%s"
env.AWS_EC2_METADATA_DISABLED = "true"
limits.memory = "512MiB"
container = { image = "oci:%s", add = ".", command = %s }
[sql.main]
[blob.files]
`, base, f.tool(t, script, base), command))
	f.run(t, "deploy in-"+base)
}

func (f *fixture) testNodeContainer(t *testing.T) {
	f.tool(t, "node_modules/.bin/esbuild", "server.ts", "--bundle", "--platform=node", "--format=esm", "--external:libsql", "--outfile=in-node/server.mjs", "--log-level=error",
		"--banner:js=const require = process.getBuiltinModule('module').createRequire(import.meta.url);")
	f.tool(t, "sh", "-c", "cp -r --parents node_modules/libsql node_modules/@libsql/linux-* node_modules/@neon-rs node_modules/detect-libc in-node")
	f.deployContainer(t, "node", `["node", "server.mjs"]`)
	got := f.tool(t, "curl", "-sSL", "--noproxy", "*", "--connect-to", "::127.0.0.1:", "http://in-node.localhost:"+f.http+"/")
	if got != "the clients work" {
		t.Error(got)
	}
}

func (f *fixture) testPythonContainer(t *testing.T) {
	f.tool(t, "python3", "-m", "pip", "install", "-q", "--no-compile", "--target", "in-python", "boto3==1.43.*")
	f.tool(t, "cp", "s3.py", "in-python")
	f.deployContainer(t, "python", `["sh", "-c", "exec python3 -m http.server $PORT"]`)
	f.compareWithSeaweedFS(t, f.run(t, "run in-python python3 s3.py"))
}

// testBrowser opens a page that uses the URLs which a function in each language has signed.
func (f *fixture) testBrowser(t *testing.T) {
	guest, err := filepath.Abs("../../../guest")
	must(t, err)
	f.write(t, "go/go.mod", fmt.Sprintf("module signer\ngo 1.26\nrequire %s v0.0.0\nreplace %[1]s => %q\n", "github.com/perigee-edge/perigee/guest", guest))
	f.run(t, "deploy go")
	f.run(t, "deploy python")
	reports := make(chan string, 1)
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body) // a partial report fails the comparison
		reports <- string(text)
	}))
	defer collector.Close()
	browser := exec.Command(need.Tool(t, "chromium"), "--headless", "--no-sandbox", "--user-data-dir="+t.TempDir(),
		"--disable-background-networking", "--no-proxy-server", "--host-resolver-rules=MAP *.localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		"http://js.localhost:"+f.http+"/#"+collector.URL)
	browser.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must(t, browser.Start())
	defer browser.Wait()
	defer syscall.Kill(-browser.Process.Pid, syscall.SIGKILL)
	const want = "js 413 200 412 206 ea; python 413 200 412 206 ea; go 413 200 412 206 ea; scripts that ran: own"
	select {
	case got := <-reports:
		if got != want {
			t.Errorf("the page reports %q, want %q", got, want)
		}
	case <-time.After(2 * time.Minute):
		t.Error("the page has sent no report")
	}
}
