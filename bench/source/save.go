package main

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// tracker is an app with Hono, Drizzle, Zod and better-auth.
//
//go:embed testdata/tracker
var tracker embed.FS

const saveRounds = 7

// measureSaveCost compares the CPU time of a save in `perigee dev` with that of one run of esbuild, in alternating rounds.
func (b *benchEnv) measureSaveCost() error {
	dir := filepath.Join(b.dir, "tracker")
	if err := installTracker(dir); err != nil {
		return err
	}
	s, err := b.startDev(dir)
	if err != nil {
		return err
	}
	defer s.stop()
	if err := waitForBody(s.httpURL+"/version", "0", 5*time.Minute); err != nil {
		return err
	}

	// The first round overlaps with the start of the other nodes, so it does not count.
	var saves, totals, builds, ratios []float64
	for version := 1; version <= 1+saveRounds; version++ {
		build, err := b.esbuildSeconds(dir)
		if err != nil {
			return err
		}

		before := cpuSeconds(s.cmd.Process.Pid)
		b.writeFile("tracker/src/version.ts", fmt.Sprintf("export const version: number = %d;\n", version))
		if err := pollBody(s.httpURL+"/version", fmt.Sprint(version), 5*time.Minute, 250*time.Millisecond); err != nil {
			return err
		}
		save := cpuSeconds(s.cmd.Process.Pid) - before

		// The other nodes start the revision after the first one has answered.
		if err := s.waitForDeploys(1 + version); err != nil {
			return err
		}
		saves = append(saves, save)
		totals = append(totals, cpuSeconds(s.cmd.Process.Pid)-before)
		builds = append(builds, build)
		ratios = append(ratios, save/build)
	}
	if err := checkSignUp(s.httpURL); err != nil {
		return err
	}

	median := func(values []float64) float64 { return slices.Sorted(slices.Values(values[1:]))[saveRounds/2] }
	printResult("app_save_cpu_ms", 1000*median(saves), 0)
	printResult("app_save_all_nodes_cpu_ms", 1000*median(totals), 0)
	printResult("app_esbuild_cpu_ms", 1000*median(builds), 0)
	printResult("app_save_cpu_vs_esbuild", median(ratios), 2)
	return nil
}

func (s *devProcess) waitForDeploys(count int) error {
	for end := time.Now().Add(5 * time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if strings.Count(s.stderr.String(), " is live, ") >= count {
			return nil
		}
	}
	return fmt.Errorf("deploy %d has not finished:\n%s", count, s.stderr)
}

func installTracker(dir string) error {
	files, _ := fs.Sub(tracker, "testdata/tracker") // the name is valid
	if err := os.CopyFS(dir, files); err != nil {
		return err
	}
	if out, err := exec.Command("npm", "install", "--prefix", dir, "--no-audit", "--no-fund", "--ignore-scripts").CombinedOutput(); err != nil {
		return fmt.Errorf("npm install: %w\n%s", err, out)
	}
	return nil
}

// esbuildSeconds bundles the app with esbuild's native command, without the wrapper for Node.js, and returns its CPU time.
func (b *benchEnv) esbuildSeconds(dir string) (float64, error) {
	programs, _ := filepath.Glob(filepath.Join(dir, "node_modules/@esbuild/*/bin/esbuild")) // the pattern is valid
	if len(programs) == 0 {
		return 0, errors.New("npm has installed no esbuild for this system")
	}
	c := exec.Command(programs[0], "src/index.ts", "--bundle", "--format=esm", "--target=es2022", "--conditions=workerd,worker,module",
		"--external:node:*", "--sourcemap", "--sources-content=false", "--outfile="+filepath.Join(b.dir, "tracker.js"))
	c.Dir = dir
	if out, err := c.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("esbuild: %w\n%s", err, out)
	}
	return (c.ProcessState.UserTime() + c.ProcessState.SystemTime()).Seconds(), nil
}

// cpuSeconds returns the CPU time of a process and of its descendants, including those that have ended. It needs Linux.
func cpuSeconds(pid int) (seconds float64) {
	const ticksPerSecond = 100
	const userField, fieldCount = 11, 4 // counted after the command's name: utime, stime, cutime and cstime

	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	for _, field := range strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))[userField:][:fieldCount] {
		ticks, _ := strconv.ParseFloat(field, 64) // the kernel writes numbers
		seconds += ticks / ticksPerSecond
	}

	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // the pattern is valid
	for _, list := range lists {
		children, _ := os.ReadFile(list) // the thread may have ended
		for child := range strings.FieldsSeq(string(children)) {
			id, _ := strconv.Atoi(child)
			seconds += cpuSeconds(id)
		}
	}
	return seconds
}

// checkSignUp creates an account and a task, which takes all four libraries.
func checkSignUp(origin string) error {
	var cookies []*http.Cookie
	for _, step := range []struct{ path, body string }{
		{"/api/auth/sign-up/email", `{"name": "Test", "email": "test@example.com", "password": "correct horse"}`},
		{"/api/tasks", `{"title": "first"}`},
	} {
		req, err := http.NewRequest(http.MethodPost, origin+step.path, strings.NewReader(step.body))
		if err != nil {
			return err
		}
		req.Header = http.Header{"Content-Type": {"application/json"}, "Origin": {origin}}
		for _, c := range cookies {
			req.AddCookie(c)
		}

		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		resp.Body.Close()
		if resp.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("POST %s: %s", step.path, resp.Status)
		}
		cookies = resp.Cookies()
	}
	return nil
}
