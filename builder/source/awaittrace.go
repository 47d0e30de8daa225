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

// The engine knows the callers of an async function, but not those of the generators that lowerAwait leaves. So each await in the
// project's own code records its position, which a rejection then appends to its stack (js/web/async-promises.ts).

// awaitRecorder follows a yield. Unlike a call, an assignment needs no closing parenthesis.
const awaitRecorder = "perigeeAwait.value = "

// awaitHandlerPattern matches the place where esbuild's helper waits for a value.
var awaitHandlerPattern = regexp.MustCompile(`(Promise\.resolve\((x\d*\.value)\)\.then\(fulfilled\d*, )(rejected\d*)\)`)

// traceAwaits edits the result of lowerAwait and its source map. Text in a string has no mapping, so it is never taken for code.
func traceAwaits(script, sourceMap []byte) (_, _ []byte, _ error) {
	var m struct {
		Version  int      `json:"version"`
		Sources  []string `json:"sources"`
		Mappings string   `json:"mappings"`
	}
	if err := json.Unmarshal(sourceMap, &m); err != nil {
		return nil, nil, fmt.Errorf("read the source map: %w", err)
	}

	lines := bytes.Split(awaitHandlerPattern.ReplaceAll(script, []byte("${1}perigeeAwait.traced($2, $3))")), []byte("\n"))
	mappings := strings.Split(m.Mappings, ";")
	var source int
	var d []int
	for i := range min(len(lines), len(mappings)) {
		segments := strings.Split(mappings[i], ",")
		isASCII := !slices.ContainsFunc(lines[i], func(b byte) bool { return b >= 0x80 }) // otherwise columns are not offsets
		column, insertedAt := 0, -1                                                       // the latter until the following segments have been moved
		for j, segment := range segments {
			d = engine.DecodeVLQ(d[:0], segment)
			if len(d) < 4 {
				continue
			}
			if insertedAt >= 0 && column+d[0] >= insertedAt {
				d[0] += len(awaitRecorder)
				segments[j], insertedAt = encodeVLQ(d), -1
			}
			column += d[0]
			source += d[1]

			if insertedAt >= 0 || !isASCII || !isOwnSource(m.Sources[source]) {
				continue
			}
			insertedAt = awaitOperand(lines[i], column)
			if insertedAt >= 0 {
				lines[i] = slices.Concat(lines[i][:insertedAt], []byte(awaitRecorder), lines[i][insertedAt:])
			}
		}
		mappings[i] = strings.Join(segments, ",")
	}

	m.Mappings = strings.Join(mappings, ";")
	sourceMap, err := json.Marshal(m)
	return bytes.Join(lines, []byte("\n")), sourceMap, err
}

// awaitOperand returns the offset of the operand if a segment starts with a yield, or else -1. That of a statement includes its
// indentation. The word may also be a property, or lack an operand, as in `c ? yield : 0`.
func awaitOperand(line []byte, column int) int {
	column = min(column, len(line))
	operand, isYield := bytes.CutPrefix(bytes.TrimLeft(line[column:], " "), []byte("yield "))
	if !isYield || len(operand) == 0 || bytes.ContainsAny(operand[:1], ":=}") || !mayBeVariable(line[:column], nil) {
		return -1
	}
	return len(line) - len(operand)
}

func isOwnSource(source string) bool {
	return !strings.HasPrefix(source, embeddedNamespace+":") && !strings.Contains(source, "node_modules/")
}

// encodeVLQ is the inverse of engine.DecodeVLQ.
func encodeVLQ(numbers []int) string {
	const digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
	var text []byte
	for _, n := range numbers {
		rest := n << 1
		if n < 0 {
			rest = -n<<1 | 1
		}
		for ; rest >= 32; rest >>= 5 {
			text = append(text, digits[32|rest&31])
		}
		text = append(text, digits[rest])
	}
	return string(text)
}
