package main

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"time"
)

const flaskApp = `from flask import Flask, jsonify
app = Flask(__name__)

@app.get('/')
def home():
    return 'home'

@app.get('/items/<id>')
def item(id):
    return jsonify(id=id, tags=['a', 'b'])
`

// measurePython measures the reload time of a small program, and compares Flask's throughput on Perigee and gunicorn.
func (b *benchEnv) measurePython() error {
	lib := filepath.Join(b.packagesDir, "lib")
	if _, err := os.Stat(lib); err != nil {
		fmt.Fprintln(os.Stderr, "python: Flask and gunicorn are missing; install pip and run make bench-source")
		return nil
	}
	word := func(s string) { b.writeFile("py/word.py", fmt.Sprintf("word = %q\n", s)) }
	word("first")
	s, err := b.startDev(b.writeFile("py/app.py", "from word import word\ndef handler(request):\n    return word\n"))
	if err != nil {
		return err
	}
	err = waitForBody(s.httpURL, "first", time.Minute)
	var took []time.Duration
	for i := 0; i < 11 && err == nil; i++ {
		time.Sleep(300 * time.Millisecond)
		next, start := fmt.Sprint("save ", i), time.Now()
		word(next)
		err = waitForBody(s.httpURL, next, time.Minute)
		took = append(took, time.Since(start))
	}
	s.stop()
	if err != nil {
		return err
	}
	slices.Sort(took)
	printResult("py_save_to_answer_ms", float64(took[len(took)/2].Milliseconds()), 0)

	app := b.writeFile("flask/app.py", flaskApp)
	b.writeFile("flask/perigee.toml", "name = \"flask\"\nsource = \"app.py\"\nwarm = \"/items/1\"\n")
	if err := os.CopyFS(filepath.Join(b.dir, "flask/lib"), os.DirFS(lib)); err != nil {
		return err
	}
	other := exec.Command("python3", "-m", "gunicorn", "-w", fmt.Sprint(runtime.NumCPU()), "-b", "127.0.68.9:18788", "app:app")
	other.Dir, other.Env = filepath.Dir(app), append(os.Environ(), "PYTHONPATH=lib")
	if err := other.Start(); err != nil {
		return err
	}
	defer func() { _ = other.Process.Signal(os.Interrupt); _ = other.Wait() }()
	if s, err = b.startDev(app); err != nil {
		return err
	}
	defer s.stop()
	var ours, theirs int64
	for range 3 {
		n, err := countResponses(clientFor(s.httpsPort, 8), "https://flask.localhost:"+s.httpsPort+"/items/7")
		if err != nil {
			return err
		}
		ours += n
		if n, err = countResponses(&http.Client{Transport: &http.Transport{MaxConnsPerHost: 8, MaxIdleConnsPerHost: 8}}, "http://127.0.68.9:18788/items/7"); err != nil {
			return err
		}
		theirs += n
	}
	printResult("flask_requests_s", float64(ours)/9, 0)
	printResult("gunicorn_requests_s", float64(theirs)/9, 0)
	printResult("flask_vs_gunicorn", float64(ours)/float64(theirs), 2)
	return nil
}
