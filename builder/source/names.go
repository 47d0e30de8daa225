package source

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// All modules of a bundle share one scope, in which the runtime chooses its names first. esbuild therefore turns a
// program's Content into Content2, and also gives a class that refers to itself the inner name _Content. Its option
// KeepNames repairs that, but adds helper calls inside functions, which fail in programs that evaluate a function's text
// elsewhere. restoreNames needs no helper inside a function. It sets the name property of classes and top-level functions,
// and gives local functions their identifiers back (localnames.go).

// These match the first line of a declaration as esbuild prints it. The first group is the name in the bundle.
var (
	classHeadPattern    = regexp.MustCompile(`^ *(?:var )?([\w$]+) = (class)(?: (_[\w$]+))?(?: extends [\w$.]+(?:\([^{}\x60]*\))?)? \{$`)
	functionHeadPattern = regexp.MustCompile(`^(?:async )?function\*? ([\w$]+\d)\(`)
	// A module that is loaded lazily assigns its top-level variables inside a function.
	functionVariablePattern = regexp.MustCompile(`^(?:var |    )([\w$]+\d) = ((?:async )?(?:function\*?\(|\((?:[^()]*|[^()].*)\) => ))`)
)

// nameMapping is a segment of a source map. name is empty unless the bundler has renamed the identifier.
type nameMapping struct {
	column   int // in the bundle
	source   string
	position int64 // orders the places in the source file
	name     string
}

// lineMappings holds the segments of one line of a bundle.
type lineMappings []nameMapping

// at returns the segment that starts at a column. Its source is "" if there is none.
func (l lineMappings) at(column int) nameMapping {
	for _, m := range slices.Backward(l) {
		if m.column == column {
			return m
		}
	}
	return nameMapping{}
}

// restoreNames gives the program's renamed classes and functions their original name property. It adds no
// lines, so the source map stays valid apart from the columns of a few declarations. Text inside a template literal has no
// mappings, so it is never mistaken for a declaration. masks may be nil.
func restoreNames(script, sourceMap []byte, masks *nameMasks) ([]byte, error) {
	var m struct {
		Sources, Names []string
		Mappings       string
	}
	if err := json.Unmarshal(sourceMap, &m); err != nil {
		return nil, fmt.Errorf("read the source map: %w", err)
	}
	lines := bytes.Split(script, []byte("\n"))
	var source, line, column, name int
	var hoisted []byte // a function can be used before its declaration
	mappings := make([]lineMappings, len(lines))
	var d []int
	for i, segments := range strings.Split(m.Mappings, ";") {
		if i >= len(lines) {
			break
		}
		mayStartClass := bytes.Contains(lines[i], []byte(" = class"))
		generatedColumn := 0
		for segment := range strings.SplitSeq(segments, ",") {
			d = engine.DecodeVLQ(d[:0], segment)
			if len(d) < 4 {
				continue
			}
			generatedColumn, source, line, column = generatedColumn+d[0], source+d[1], line+d[2], column+d[3]
			mapping := nameMapping{column: generatedColumn, source: m.Sources[source], position: int64(line)<<32 + int64(column)}
			if len(d) > 4 {
				name += d[4]
				mapping.name = m.Names[name]
			}

			// Most segments are never read. The first one says which file the line is from.
			isNeeded := mapping.name != "" || mayStartClass || mappings[i] == nil || d[0] == 0
			if isNeeded && !strings.HasPrefix(mapping.source, embeddedNamespace+":") {
				mappings[i] = append(mappings[i], mapping)
			}
		}
	}
	restoreLocalNames(lines, mappings, masks)
	declared := topLevelNames(script)
	for i, byColumn := range mappings {
		if byColumn != nil {
			hoisted = append(hoisted, functionNameStatement(lines[i], byColumn)...)
			lines[i] = restoreVariableName(restoreClassName(lines[i], byColumn), byColumn, declared)
		}
	}
	if script = bytes.Join(lines, []byte("\n")); bytes.Contains(script, []byte(" = perigeeNamed(")) {
		hoisted = append(hoisted, namingHelper...)
	}
	return append(hoisted, script...), nil
}

// namingHelper names the function that is assigned to its result. Unlike a call, an assignment needs no closing parenthesis.
const namingHelper = `function perigeeNamed(value) { return { set to(f) { if (f?.name === "") globalThis.Object.defineProperty(f, "name", { value }); } }; }`

// restoreVariableName names an anonymous function, if the line assigns one to a renamed top-level variable.
func restoreVariableName(line []byte, byColumn lineMappings, declared map[string]bool) []byte {
	if !bytes.Contains(line, []byte(" = ")) {
		return line
	}
	at := functionVariablePattern.FindSubmatchIndex(line)
	if at == nil || !declared[string(line[at[2]:at[3]])] || byColumn.at(at[2]).name == "" {
		return line
	}
	return fmt.Appendf(nil, "%sperigeeNamed(%s).to = %s", line[:at[4]], quoteJS(byColumn.at(at[2]).name), line[at[4]:])
}

const defineName = `globalThis.Object.defineProperty(%s, "name", { value: %s });`

// functionNameStatement returns the statement that names a function, if the line declares one that was renamed.
func functionNameStatement(line []byte, byColumn lineMappings) string {
	at := functionHeadPattern.FindSubmatchIndex(line)
	if at == nil || byColumn.at(at[2]).name == "" {
		return ""
	}
	return fmt.Sprintf(defineName, line[at[2]:at[3]], quoteJS(byColumn.at(at[2]).name))
}

// restoreClassName adds a static block to a line that starts a renamed class.
func restoreClassName(line []byte, byColumn lineMappings) []byte {
	if !bytes.Contains(line, []byte(" = class")) {
		return line
	}
	at := classHeadPattern.FindSubmatchIndex(line)
	if at == nil {
		return line
	}
	variable := byColumn.at(at[2])
	current, name := string(line[at[2]:at[3]]), variable.name
	if name == "" {
		name = current
	}
	if at[6] >= 0 {
		// In a declaration, the keyword precedes the name. Otherwise the program has chosen the inner name itself.
		if keyword := byColumn.at(at[4]); keyword.source == "" || keyword.position > variable.position {
			return line
		}
		current = string(line[at[6]:at[7]])
	}
	if variable.source == "" || name == current {
		return line
	}
	return renameClass(line, current, name)
}

// renameClass appends a static block that sets the name property to the first line of a class.
func renameClass(line []byte, current, name string) []byte {
	// The block precedes all static fields, but not a static method or getter called name.
	return fmt.Appendf(nil, `%s static { if (globalThis.Object.getOwnPropertyDescriptor(this, "name")?.value === %s) `+defineName+" }",
		line, quoteJS(current), "this", quoteJS(name))
}
