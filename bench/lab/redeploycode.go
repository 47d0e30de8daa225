//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const smallDeployRounds = 15

const djangoApp = `from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="unused")
urlpatterns = [path("", lambda request: HttpResponse("hello from Django"))]
app = get_wsgi_application()
`

func measureDjangoRedeploy(ctx context.Context, l *laptop) error {
	return l.changeGreeting(ctx, "lab_redeploy_django_bytes_ratio", "main.py", map[string]string{
		"perigee.toml":     "name = 'app'\nsource = 'main.py'\nlimits.memory = '256MiB'" + inThreeRegions,
		"requirements.txt": "django==6.1.3\n",
		"main.py":          djangoApp,
	})
}

func measureGoRedeploy(ctx context.Context, l *laptop) error {
	if _, err := l.Exec(ctx, "new", "app", "--lang", "go"); err != nil {
		return err
	}
	const build = "GOOS=wasip1 GOARCH=wasm go build -trimpath -buildmode=c-shared -o app.wasm ."
	return l.changeGreeting(ctx, "lab_redeploy_go_bytes_ratio", "main.go", map[string]string{
		"perigee.toml": "name = 'app'\nwasm = 'app.wasm'\nbuild = '" + build + "'" + inThreeRegions,
	})
}

// changeGreeting deploys a project, and reports the bytes of a second deploy that changes one line of source.
func (l *laptop) changeGreeting(ctx context.Context, result, source string, files map[string]string) error {
	dir := filepath.Join(l.Dir, "app")
	if err := writeFiles(dir, files); err != nil {
		return err
	}

	// The lab has no route to a package index, so a build outside it fills the cache.
	if out, err := exec.CommandContext(ctx, l.binary, "deploy", "--dry-run", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("build the project: %w: %s", err, out)
	}
	if _, err := l.deploy(ctx, nil); err != nil {
		return err
	}

	code, err := os.ReadFile(filepath.Join(dir, source))
	if err != nil {
		return err
	}
	cost, err := l.deploy(ctx, map[string]string{source: strings.Replace(string(code), "hello from", "good morning from", 1)})
	if err == nil {
		printResult(result, cost.busiest)
	}
	return err
}

func smallFunction(version int) map[string]string {
	return map[string]string{
		"perigee.toml": fmt.Sprint("name = 'app'\nwasm = 'app.wasm' # version ", version), // `perigee dev` ignores changes of a module
		"app.wasm":     string(wasmtest.Answer(fmt.Sprint("version ", version))),
	}
}

// measureSmallDeploy reports the median time of a small function's deploy. Compare releases with -binary.
func measureSmallDeploy(ctx context.Context, l *laptop) error {
	l.connect(lab.LinkConfig{RTT: homeLink.RTT})
	var times []time.Duration
	for i := range smallDeployRounds {
		cost, err := l.deploy(ctx, smallFunction(i))
		if err != nil {
			return err
		}
		times = append(times, cost.took)
	}
	printResult("lab_small_deploy_ms", ms(stats.NearestRank(times, 0.5)))
	return nil
}

// measureDevReload reports the median time from saving a file until `perigee dev` serves it.
func measureDevReload(ctx context.Context, b *benchEnv) error {
	dir := filepath.Join(b.dir, "dev")
	if err := writeFiles(dir, smallFunction(0)); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	dev := exec.CommandContext(ctx, b.binary, "dev", dir, "--port", "0")
	dev.Env = append(os.Environ(), "PERIGEE_HOME="+filepath.Join(b.dir, "home"))
	log, err := dev.StderrPipe()
	if err == nil {
		err = dev.Start()
	}
	if err != nil {
		return err
	}
	defer dev.Wait()
	defer dev.Process.Signal(os.Interrupt)

	var times []time.Duration
	saved := time.Now()
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if !strings.Contains(lines.Text(), "is live, warm on") {
			continue
		}
		times = append(times, time.Since(saved))
		if len(times) > smallDeployRounds {
			printResult("lab_dev_reload_ms", ms(stats.NearestRank(times[1:], 0.5))) // the first is the startup
			return nil
		}

		time.Sleep(500 * time.Millisecond) // lets the previous reload settle
		saved = time.Now()
		if err := writeFiles(dir, smallFunction(len(times))); err != nil {
			return err
		}
	}
	return errors.New("perigee dev stopped before the last reload")
}
