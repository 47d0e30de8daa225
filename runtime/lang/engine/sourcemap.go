package engine

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// sourceMapFileName is the name of a program's source map (revision 3).
const sourceMapFileName = "source.js.map"

// SourceMapper returns a function that rewrites positions in a log line from the bundled script to the original source files.
// It returns "" for a stack frame of Perigee's own code. Other unmapped positions are unchanged. The source map is loaded on first use.
func SourceMapper(source fs.FS) func(line string) string {
	read := sync.OnceValue(func() *sourceMap {
		b, err := fs.ReadFile(source, sourceMapFileName)
		if err != nil {
			return &sourceMap{}
		}
		return parseSourceMap(b)
	})
	return func(line string) string {
		if !strings.Contains(line, bundledScriptName) {
			return line
		}
		hasOnePosition := strings.Count(line, bundledScriptName+":") == 1
		line = read().translate(line)
		isGenerated := len(read().lines) > 0 && unmappedFramePattern.MatchString(line)
		if hasOnePosition && (isGenerated || runtimeFramePattern.MatchString(line)) {
			return ""
		}
		return runtimePrefixPattern.ReplaceAllString(line, "")
	}
}

// Positions in Perigee's own JavaScript layer are hidden only where that removes nothing that the program wrote.
var (
	// runtimeFramePattern matches a line that is one stack frame, whose name may have a keyword such as "async".
	runtimeFramePattern = regexp.MustCompile(`^\s*at (?:\S+ ){0,3}\(?perigee:\S+:\d+:\d+\)?\s*$`)
	// unmappedFramePattern matches a frame that has no source, because the bundler has generated it, as in place of await.
	unmappedFramePattern = regexp.MustCompile(`^\s+at (?:\S+ ){0,3}\(?(?:\./)?source\.js:\d+:\d+\)?\s*$`)
	// runtimePrefixPattern matches the position that the engine prints before an uncaught exception.
	runtimePrefixPattern = regexp.MustCompile(`^perigee:\S+:\d+:\d+:?(?: |$)`)
)

const bundledScriptName = "source.js"

// sourceMap holds the mappings for each line of the bundled script.
type sourceMap struct {
	sources []string
	lines   [][]sourceMapping
}

// sourceMapping maps a column of the bundled script to a position in a source file. All values are zero-based.
type sourceMapping struct{ generatedColumn, sourceIndex, line, column int }

// parseSourceMap decodes a source map, skipping any malformed parts.
func parseSourceMap(b []byte) *sourceMap {
	var m struct {
		Sources  []string `json:"sources"`
		Mappings string   `json:"mappings"`
	}
	if json.Unmarshal(b, &m) != nil {
		return &sourceMap{}
	}
	p := &sourceMap{sources: m.Sources}
	var now sourceMapping
	for line := range strings.SplitSeq(m.Mappings, ";") {
		var list []sourceMapping
		now.generatedColumn = 0
		for segment := range strings.SplitSeq(line, ",") {
			d := DecodeVLQ(nil, segment)
			if len(d) == 0 {
				continue
			}
			now.generatedColumn += d[0]
			if len(d) >= 4 {
				now.sourceIndex, now.line, now.column = now.sourceIndex+d[1], now.line+d[2], now.column+d[3]
				if now.sourceIndex >= 0 && now.sourceIndex < len(m.Sources) {
					list = append(list, now)
				}
			}
		}
		p.lines = append(p.lines, list)
	}
	return p
}

const base64Alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"

// DecodeVLQ decodes a base64 VLQ segment: 5 bits per digit, least significant first, with the sign in the lowest bit.
// It appends the numbers to out, and returns nil if the segment is malformed.
func DecodeVLQ(out []int, s string) []int {
	n, shift := 0, 0
	for i := range len(s) {
		digit := strings.IndexByte(base64Alphabet, s[i])
		if digit < 0 || shift > 30 {
			return nil
		}
		n |= digit & 31 << shift
		shift += 5
		if digit&32 != 0 {
			continue
		}
		if n&1 != 0 {
			n = -n
		}
		out = append(out, n/2)
		n, shift = 0, 0
	}
	return out
}

var scriptPositionPattern = regexp.MustCompile(`(?:\./)?` + regexp.QuoteMeta(bundledScriptName) + `:(\d+):(\d+)`)

func (p *sourceMap) translate(text string) string {
	return scriptPositionPattern.ReplaceAllStringFunc(text, func(s string) string {
		m := scriptPositionPattern.FindStringSubmatch(s)
		line, _ := strconv.Atoi(m[1])
		column, _ := strconv.Atoi(m[2])
		if line < 1 || line > len(p.lines) {
			return s
		}
		list := p.lines[line-1]
		i, exact := slices.BinarySearchFunc(list, column-1, func(x sourceMapping, at int) int { return x.generatedColumn - at })
		if !exact {
			i--
		}
		if i < 0 {
			return s
		}
		return fmt.Sprintf("%s:%d:%d", p.sources[list[i].sourceIndex], list[i].line+1, list[i].column+1)
	})
}
