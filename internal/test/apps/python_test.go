package apps

import (
	"cmp"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// referencePython returns the reference interpreter, preferably of the engine's version.
func referencePython() string {
	sameVersion, _ := exec.LookPath("python3.14") // "" if it is not installed
	return cmp.Or(os.Getenv("PERIGEE_APPS_PYTHON"), sameVersion, "python3")
}

// cpythonCommand serves an app on CPython. The packages are installed outside the project, so that the deploy has to
// resolve the app's requirements itself.
func (s *suite) cpythonCommand(t *testing.T, a *app, env []string) *exec.Cmd {
	path := []string{s.pipInstall(t, "servers", s.tool("requirements.txt"))}
	if file := filepath.Join(a.projectDir(), "requirements.txt"); exists(file) {
		path = append([]string{s.pipInstall(t, a.name, file)}, path...)
	}
	host, port, _ := net.SplitHostPort(s.reference)
	env = append(env,
		"PYTHONPATH="+strings.Join(path, string(os.PathListSeparator)), "PYTHONPYCACHEPREFIX="+filepath.Join(s.dir, "python", "bytecode"),
		"GUNICORN_CMD_ARGS=--timeout 0 --bind "+s.reference, "UVICORN_HOST="+host, "UVICORN_PORT="+port,
		"REQUESTS_CA_BUNDLE="+filepath.Join(os.Getenv("CERTIFICATES"), "public-ca.pem"))
	return command(a.projectDir(), env, append([]string{referencePython(), "-m"}, strings.Fields(a.Serve)...)...)
}

// pipInstall installs a requirements file into a folder of its own, and returns the folder.
func (s *suite) pipInstall(t *testing.T, name, requirements string) string {
	python, dir := referencePython(), filepath.Join(s.dir, "python", name)
	venv := filepath.Join(s.dir, "python", "venv") // the interpreter itself may have no pip
	whenChanged(t, filepath.Join(venv, ".created"), python, func() { run(t, s.dir, python, "-m", "venv", "--clear", venv) })
	whenChanged(t, filepath.Join(dir, ".installed"), python+readFile(t, requirements), func() {
		check(t, os.RemoveAll(dir))
		run(t, filepath.Dir(requirements), filepath.Join(venv, "bin", "python"), "-m", "pip", "install",
			"--disable-pip-version-check", "--no-compile", "--target", dir, "-r", requirements)
	})
	return dir
}
