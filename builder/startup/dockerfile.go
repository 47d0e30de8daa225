package startup

import (
	"cmp"
	"encoding/json"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// Dockerfile is the usual name of the file that builds a project's image.
const Dockerfile = "Dockerfile"

// stage is what a Dockerfile has said since a FROM instruction, including the stages that it is based on.
type stage struct {
	workdir         string
	entrypoint, cmd string // as lines for a shell
	ignoresCmd      bool   // the entry point is in the shell form
	env, args       map[string]string
	copies          []copiedDir
}

// copiedDir is a directory of the project, and its path in the image.
type copiedDir struct{ inProject, inImage string }

var (
	dockerCommentPattern      = regexp.MustCompile(`(?m)^[ \t]*#.*\n?`)
	dockerContinuationPattern = regexp.MustCompile(`\\[ \t]*\r?\n\s*`)
	hereDocumentPattern       = regexp.MustCompile(`\s<<-?["']?([A-Za-z_]\w*)`)
	dockerAssignmentPattern   = regexp.MustCompile(`([\w.-]+)=("(?:\\.|[^"\\])*"|'[^']*'|(?:\\.|\S)*)`)

	// otherLanguagePattern matches the base image of a server whose package.json can only be for its front end.
	otherLanguagePattern = regexp.MustCompile(`(?im)^FROM\s.*\b(python|golang)\b`)

	// noServerPattern matches the Dockerfiles of a Lambda handler and of a web server for static files.
	noServerPattern = regexp.MustCompile(`(?im)^FROM\s.*\blambda\b|^(CMD|ENTRYPOINT)\W+(nginx|httpd|httpd-foreground|caddy)\b`)

	// imageVariablePattern matches the variables that set up the image's own system and tools.
	imageVariablePattern = regexp.MustCompile(`^(PATH|NODE_PATH|HOME|HOSTNAME|LANG|LANGUAGE|DEBIAN_FRONTEND|VIRTUAL_ENV|GO[A-Z0-9]+|PYTHON\w+)$` +
		`|^(LC|LD|PIP|PIPENV|UV|POETRY|NPM_CONFIG|YARN|PNPM|COREPACK|CGO)_`)
)

// readDockerfile reads the Dockerfile that a platform's file selects, or else the only file that has a start command.
func (c *Config) readDockerfile(dir string) error {
	name := c.Dockerfile
	if name == "" {
		name = Dockerfile
	}
	text, err := readOptional(dir, name)

	hasScript := c.scripts.startLine().Text != "" && !otherLanguagePattern.Match(text)
	hasOtherCommand := c.Start.Text != "" || len(c.Processes) > 0 || c.Image != nil || c.PublishDir != "" || hasScript
	if c.Dockerfile == "" && hasOtherCommand {
		return nil
	}
	if text == nil || noServerPattern.Match(text) {
		return err
	}

	c.Dockerfile = name
	s := parseDockerfile(string(text), dir)
	for _, variable := range slices.Sorted(maps.Keys(s.env)) {
		if !imageVariablePattern.MatchString(variable) {
			c.addVariable(name, variable, s.env[variable])
		}
	}

	line := s.commandLine()
	if regexp.MustCompile(`go build .*-o[ =](\S*/)?` + regexp.QuoteMeta(firstWord(line)) + `\s`).Match(text) {
		line = "./" + line // it is the project's own program, although the image has it in PATH
	}
	if entry := firstWord(s.entrypoint); c.Start.File == flyFile && entry != "" && !slices.Contains(wrappers, path.Base(entry)) {
		c.addObstacle("source", "%s: its ENTRYPOINT `%s` would not run before the command of %s", name, s.entrypoint, flyFile)
	}
	c.offerStart(Line{name, "CMD", line})
	return nil
}

func firstWord(line string) string {
	word, _, _ := strings.Cut(line, " ")
	return word
}

// parseDockerfile returns the last stage. It skips the instructions that do not affect how the server starts.
func parseDockerfile(text, dir string) *stage {
	text = dockerContinuationPattern.ReplaceAllString(dockerCommentPattern.ReplaceAllString(text, ""), "")
	s := &stage{env: map[string]string{}, args: map[string]string{}}
	stages := map[string]*stage{}
	documentEnd := ""
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if documentEnd != "" || len(fields) < 2 {
			if strings.TrimSpace(line) == documentEnd {
				documentEnd = ""
			}
			continue
		}
		if m := hereDocumentPattern.FindStringSubmatch(line); m != nil {
			documentEnd = m[1]
			continue
		}

		rest := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(line), fields[0]))
		operands := slices.DeleteFunc(slices.Clone(fields[1:]), func(f string) bool { return strings.HasPrefix(f, "--") })
		switch instruction := strings.ToUpper(fields[0]); {
		case instruction == "FROM" && len(operands) > 0:
			s = newStage(stages[operands[0]], s.args)
			if len(operands) == 3 { // IMAGE AS NAME
				stages[operands[2]] = s
			}
		case instruction == "WORKDIR":
			s.workdir = s.absolute(s.expand(rest))
		case instruction == "ENV":
			s.assign(s.env, rest)
		case instruction == "ARG":
			s.assign(s.args, rest)
		case instruction == "CMD":
			s.cmd, _ = shellLine(rest)
		case instruction == "ENTRYPOINT":
			s.entrypoint, s.ignoresCmd = shellLine(rest)
		case (instruction == "COPY" || instruction == "ADD") && len(operands) == 2:
			source, found := s.expand(operands[0]), true
			if _, after, isFromStage := strings.Cut(rest, "--from="); isFromStage {
				source, found = stages[firstWord(after)].locate(path.Join("/", source))
			}
			if found && mayBeDir(dir, source) {
				s.copies = append(s.copies, copiedDir{path.Clean(source), s.absolute(s.expand(operands[1]))})
			}
		}
	}
	return s
}

// newStage starts a stage on top of an earlier one, or of a base image if that is nil.
func newStage(base *stage, args map[string]string) *stage {
	if base == nil {
		return &stage{workdir: "/", env: map[string]string{}, args: args}
	}
	s := *base
	s.env, s.copies = maps.Clone(s.env), slices.Clone(s.copies)
	return &s
}

func (s *stage) absolute(name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join(s.workdir, name)
}

// expand removes the quotes from a value, and replaces its variables.
func (s *stage) expand(value string) string {
	if strings.HasPrefix(value, "'") {
		return strings.Trim(value, "'")
	}

	const dollar = "\x00" // stands for an escaped one
	value = strings.TrimSuffix(strings.TrimPrefix(value, `"`), `"`)
	value = strings.NewReplacer(`\$`, dollar, `\"`, `"`, `\ `, " ", `\\`, `\`).Replace(value)
	value = os.Expand(value, func(reference string) string {
		name, fallback, _ := strings.Cut(reference, ":-")
		return cmp.Or(s.env[name], s.args[name], fallback)
	})
	return strings.ReplaceAll(value, dollar, "$")
}

// assign reads either NAME=VALUE pairs, or one name and its value.
func (s *stage) assign(to map[string]string, text string) {
	if name, value, ok := strings.Cut(text, " "); ok && !strings.Contains(name, "=") {
		to[name] = s.expand(strings.TrimSpace(value))
		return
	}
	for _, m := range dockerAssignmentPattern.FindAllStringSubmatch(text, -1) {
		to[m[1]] = s.expand(m[2])
	}
}

// shellLine converts the list of words that CMD and ENTRYPOINT may have.
func shellLine(text string) (line string, wasLine bool) {
	var words []string
	if json.Unmarshal([]byte(text), &words) != nil {
		return text, true
	}
	return command.Join(words), false
}

// locate returns the project's path for one in the image. s may be nil.
func (s *stage) locate(name string) (inProject string, found bool) {
	if s == nil {
		return "", false
	}
	for _, c := range slices.Backward(s.copies) {
		if below, ok := strings.CutPrefix(name+"/", strings.TrimSuffix(c.inImage, "/")+"/"); ok {
			return path.Join(c.inProject, below), true
		}
	}
	return "", false
}

// mayBeDir decides by its name about a path that only a build creates.
func mayBeDir(dir, name string) bool {
	if info, err := os.Stat(filepath.Join(dir, name)); err == nil {
		return info.IsDir()
	}
	return !strings.ContainsAny(strings.TrimPrefix(path.Base(name), "."), ".*?[")
}

// commandLine returns the image's command with the paths of the project, or "".
func (s *stage) commandLine() string {
	line := s.entrypoint
	if !s.ignoresCmd {
		line = strings.TrimSpace(line + " " + s.cmd)
	}
	line = strings.ReplaceAll(line, " "+s.workdir+"/", " ./")

	if dir, found := s.locate(s.workdir); found && dir != "." && line != "" {
		return command.Join([]string{"cd", dir}) + " && " + line
	}
	return line
}
