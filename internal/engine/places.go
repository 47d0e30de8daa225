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

// mapName is the file of a program by which places in its script are those of its author: a source map, revision 3.
const mapName = "source.js.map"

// Places returns a function that translates, in a line that a program printed, places in its script into those of its
// author. What has no map stays as it is. The map is read when it is first needed.
func Places(source fs.FS) func(line string) string {
	read := sync.OnceValue(func() *places {
		b, err := fs.ReadFile(source, mapName)
		if err != nil {
			return &places{}
		}
		return readPlaces(b)
	})
	return func(line string) string {
		if !strings.Contains(line, scriptName) {
			return line
		}
		if line = read().translate(line); strings.Contains(line, " perigee:") || strings.Contains(line, " (perigee:") {
			return "" // what stands around the program
		}
		if strings.HasPrefix(line, "perigee:") {
			_, line, _ = strings.Cut(line, " ")
		}
		return line
	}
}

const scriptName = "source.js"

// places are those of a script, by its lines.
type places struct {
	sources []string
	lines   [][]place
}

// place says where the code comes from that begins at a column. All count from 0.
type place struct{ at, source, line, column int }

// readPlaces decodes a source map. One that is damaged gives what came before the damage.
func readPlaces(b []byte) *places {
	var m struct {
		Sources  []string `json:"sources"`
		Mappings string   `json:"mappings"`
	}
	if json.Unmarshal(b, &m) != nil {
		return &places{}
	}
	p := &places{sources: m.Sources}
	var now place
	for line := range strings.SplitSeq(m.Mappings, ";") {
		var list []place
		now.at = 0
		for segment := range strings.SplitSeq(line, ",") {
			d := numbers(segment)
			if len(d) == 0 {
				continue
			}
			now.at += d[0]
			if len(d) >= 4 {
				now.source, now.line, now.column = now.source+d[1], now.line+d[2], now.column+d[3]
				if now.source >= 0 && now.source < len(m.Sources) {
					list = append(list, now)
				}
			}
		}
		p.lines = append(p.lines, list)
	}
	return p
}

const base64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"

// numbers decodes a segment: numbers of 5 bits a digit, the least first, each with its sign in the lowest bit.
func numbers(s string) (out []int) {
	n, shift := 0, 0
	for i := range len(s) {
		digit := strings.IndexByte(base64, s[i])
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

var inScript = regexp.MustCompile(`(?:\./)?` + regexp.QuoteMeta(scriptName) + `:(\d+):(\d+)`)

func (p *places) translate(text string) string {
	return inScript.ReplaceAllStringFunc(text, func(s string) string {
		m := inScript.FindStringSubmatch(s)
		line, _ := strconv.Atoi(m[1])
		column, _ := strconv.Atoi(m[2])
		if line < 1 || line > len(p.lines) {
			return s
		}
		list := p.lines[line-1]
		i, exact := slices.BinarySearchFunc(list, column-1, func(x place, at int) int { return x.at - at })
		if !exact {
			i--
		}
		if i < 0 {
			return s
		}
		return fmt.Sprintf("%s:%d:%d", p.sources[list[i].source], list[i].line+1, list[i].column+1)
	})
}
