package containers

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func TestEveryLanguageAnswersThroughGatewayInAnotherRegion(t *testing.T) {
	c := startCluster(t)
	selected := false
	for _, example := range []struct {
		name, base, path, want string
		more                   func(app)
	}{
		{"node", "node26", "/?color=teal", "\x89PNG", nil},
		{"python", "python315", "/?y=1,3,5", `{"slope": 2.0, "intercept": 1.0}`, checkPythonClient},
		{"java", "java", "/primes/1000", "1009\n", checkJavaClient},
		{"go", "debian", "/?from=4", "4\n3\n2\n1\n", checkGoClient},
		{"ruby", "ruby", "/?name=Zo%C3%AB", "Hello, Zoë, from Ruby in wdc\n", nil},
		{"csharp", "dotnet", "/?name=Zo%C3%AB", "Hello, Zoë, from C# in wdc\n", nil},
		{"powershell", "powershell", "/?name=Zo%C3%AB", "Hello, Zoë, from PowerShell in wdc\n", nil},
	} {
		t.Run(example.name, func(t *testing.T) {
			selected = true
			a := c.example(t, example.name, example.base)
			must(t, a.deploy())
			var clients sync.WaitGroup
			for range 3 {
				clients.Go(func() { a.expect(example.path, 200, example.want) })
			}
			clients.Wait()
			if example.more != nil {
				example.more(a)
				a.expect(example.path, 200, example.want)
			}
		})
	}
	if !selected {
		t.Error("no language was selected: check ONLY")
	}
}

func checkJavaClient(a app) {
	a.expect("/", 404, "Not Found")
	a.expect("/primes/x", 502, "Internal server error")
	a.expectLog("NumberFormatException")
	// This client reports a missing class only with the first event.
	expectFailedDeploy(a, `\[container\]`, "health = '/primes/1'\n[container]\ncommand = ['Missing::handleRequest']", "ClassNotFoundException")
}

func checkGoClient(a app) {
	a.expect("/?from=x", 500, "Internal server error")
	a.expectLog("NumError")
	a.editManifest(`\z`, "[limits]\ntimeout = '5s'\n")
	must(a.t, a.deploy("--no-build"))
	if _, body, err := a.send("/?from=255", ""); err == nil || !strings.HasPrefix(body, "255\n") {
		a.t.Errorf("a stream beyond the timeout must begin and be aborted: got %q, %v", body, err)
	}
}

func checkPythonClient(a app) {
	must(a.t, os.CopyFS(filepath.Join(a.dir, "dist"), os.DirFS("testdata")))
	a.editManifest(`app\.handler`, "events.handler")
	a.editManifest(`\z`, "[lambda]\nhttp = '2.0'\n[limits]\ntimeout = '10s'\n[[on]]\nqueue = 'jobs'\npath = '/jobs'\nbatch = 5\n[[on]]\ncron = '0 0 1 1 *'\npath = '/yearly'\n")
	must(a.t, a.deploy("--no-build"))

	a.expect("/context", 200, "python 512 arn:aws:lambda:wdc:000000000000:function:python True")
	binary := strings.Repeat("\x00\xff", 1<<20)
	if _, body, err := a.send("/echo", binary); body != binary {
		a.t.Errorf("the echo has %d bytes: %v", len(body), err)
	}
	a.expect("/enqueue", 200, "202")
	a.expectLog("message tea from arn:aws:sqs:wdc:000000000000:jobs, attempt 2")
	_, err := a.run("cron", "run", a.name, "/yearly")
	must(a.t, err)
	a.expectLog("Scheduled Event")

	for _, failure := range []struct {
		path   string
		status int
		log    string
	}{
		{"/?y=x", 500, "ValueError"},
		{"/large", 502, "6 MiB"},
		{"/exit", 502, "status 7"},
		{"/sleep", 504, "deadline"},
	} {
		a.expect(failure.path, failure.status, "")
		a.expect("/context", 200, "python")
		a.expectLog(failure.log)
	}
	expectFailedDeploy(a, `events\.handler`, "missing.handler", "Runtime.ImportModuleError")
}

// expectFailedDeploy checks that a change to the manifest fails the deploy with the runtime's own error.
func expectFailedDeploy(a app, pattern, replacement, want string) {
	a.editManifest(pattern, replacement)
	if err := a.deploy("--no-build"); err == nil || !strings.Contains(err.Error(), want) {
		a.t.Errorf("the deploy must fail with %s: got %v", want, err)
	}
}
