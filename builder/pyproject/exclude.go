package pyproject

import (
	"path"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

var (
	// toolingFilePatterns are left out unless the project asks for them.
	toolingFilePatterns = strings.Fields(`__pycache__ *.pyc node_modules .*_cache .cache .tox .nox .hypothesis .coverage htmlcov
		.ipynb_checkpoints .idea .vscode .github .aws-sam .serverless .terraform .vercel .python_packages .ds_store ._*
		.*.sw[a-p] *~ .gitignore .perigeeignore perigee.toml uv.lock poetry.lock ` + selection.DownloadMarkPattern)

	nativeLibraryPatterns = strings.Fields(`*.so *.so.[0-9]* *.pyd *.dylib *.dll`)
)

// forbiddenReason returns why no configuration can add a file or directory to the bundle, or "".
func forbiddenReason(file string, isDir bool) string {
	reason := selection.Selector{Use: selection.Python}.PrivateReason(file, filepath.Base(file), isDir)
	if reason == selection.VersionControl || (isDir && IsEnvironment(file)) {
		return reasonTooling
	}
	return reason
}

// IsEnvironment reports whether a directory is a virtual environment or a conda environment.
func IsEnvironment(dir string) bool { return exists(dir, "pyvenv.cfg") || exists(dir, "conda-meta") }

// isUnusedPackageFile reports whether a file or directory in LibDir is not needed at run time.
func isUnusedPackageFile(name string) bool {
	base := path.Base(name)
	switch path.Ext(base) {
	case ".pyi", ".pyx", ".pxd", ".pyc", ".pth":
		return true
	case ".po": // gettext reads the compiled .mo files
		return strings.Contains(name, "/LC_MESSAGES/")
	}
	if strings.Contains(name, ".dist-info/") {
		return base != "METADATA" && base != "entry_points.txt" && base != "top_level.txt"
	}
	return name == LibDir+"/bin" || name == LibDir+"/Scripts" || name == LibDir+"/.lock" || base == "__pycache__"
}
