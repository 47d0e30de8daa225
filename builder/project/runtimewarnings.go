package project

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/advice"
)

// This file warns about code that starts without an error, and then fails its requests.

var (
	goProcessPattern     = regexp.MustCompile(`\bexec\.Command(Context)?\(`)
	pythonProcessPattern = regexp.MustCompile(`\b(subprocess\.(run|call|check_call|check_output|Popen)|os\.system|create_subprocess_(exec|shell))\(`)
	fileWritePattern     = regexp.MustCompile(`\b((write|append)File(Sync)?\d*|createWriteStream\d*|diskStorage\d*)\)?\(|\b(os\.(WriteFile|Create)|SaveUploadedFile)\(`)
	temporaryFilePattern = regexp.MustCompile(`/tmp\b|tmpdir|TempDir`)
	pythonToolingPattern = regexp.MustCompile(`(^|/)(tests?/|scripts?/|docs/|test_|(setup|conftest|noxfile|fabfile)\.py)`)
)

func (p *Project) warnAboutProcesses(where string) {
	p.warn("%s starts other programs, which fails in WebAssembly: if requests need that, %s", where, advice.Container)
}

// warnAboutFileWrites inspects the own code of a Node.js or Go server, which has had a disk on its own platform.
func (p *Project) warnAboutFileWrites(where string, code []byte) {
	if !p.Manifest.Declines(perigee.AdoptDisk) && fileWritePattern.Match(code) && !temporaryFilePattern.Match(code) {
		p.warn("%s writes files, which fails outside /tmp: keep records in [sql] and uploads in [blob] (see docs/data/storage.md); %s", where, noDiskAdvice)
	}
}

// warnAboutPythonCode inspects the project's own modules, which are given by their relative paths. sqliteFiles are the
// databases among its other files.
func (p *Project) warnAboutPythonCode(modules map[string][]byte, sqliteFiles []string) {
	modules = maps.Clone(modules)
	maps.DeleteFunc(modules, func(name string, _ []byte) bool { return pythonToolingPattern.MatchString(name) })

	var startsProcesses []string
	var code []byte
	for _, name := range slices.Sorted(maps.Keys(modules)) {
		if pythonProcessPattern.Match(modules[name]) {
			startsProcesses = append(startsProcesses, name)
		}
		code = append(append(code, modules[name]...), '\n')
	}
	if len(startsProcesses) > 0 {
		p.warnAboutProcesses("code in " + strings.Join(startsProcesses[:min(len(startsProcesses), 3)], ", "))
	}

	databases := p.undeclaredPythonDatabases(code, sqliteFiles)
	if settingsFile := djangoSettingsFile(modules); settingsFile != "" {
		p.checkDjangoTimeZone(code)
		p.warnAboutDjango(settingsFile, code, databases)
	} else {
		p.refuseDatabaseFiles(databases)
	}
}
