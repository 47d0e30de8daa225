package strict

import (
	"bytes"
	"fmt"

	"github.com/pelletier/go-toml/v2/unstable"
)

// maxDepth limits the nesting of other tools' files. Their parsers recurse, and a stack overflow cannot be recovered.
const maxDepth = 200

// ErrTooDeep is the error for a file that exceeds the limit on nesting.
var ErrTooDeep = fmt.Errorf("values are nested more than %d levels deep", maxDepth)

// isJSONCTooDeep counts the open brackets outside strings and comments. The parser reports syntax errors.
func isJSONCTooDeep(b []byte) bool {
	for depth := 0; len(b) > 0; {
		c := b[0]
		switch b = b[1:]; {
		case c == '[' || c == '{':
			depth++
			if depth > maxDepth {
				return true
			}
		case c == ']' || c == '}':
			depth--
		case c == '/' && bytes.HasPrefix(b, []byte("/")):
			_, b, _ = bytes.Cut(b, []byte("\n"))
		case c == '/' && bytes.HasPrefix(b, []byte("*")):
			_, b, _ = bytes.Cut(b[1:], []byte("*/"))
		case c == '"':
			end := 0
			for ; end < len(b) && b[end] != '"'; end++ {
				if b[end] == '\\' {
					end++
				}
			}
			b = b[min(end+1, len(b)):]
		}
	}
	return false
}

// isTOMLTooDeep counts brackets and the parts of dotted keys. The decoder reports syntax errors.
func isTOMLTooDeep(b []byte) bool {
	var p unstable.Parser
	for p.Reset(b); p.NextExpression(); {
		if tomlDepth(p.Expression()) > maxDepth {
			return true
		}
	}
	return false
}

// tomlDepth recurses no deeper than the parser did, which limits brackets but not keys.
func tomlDepth(n *unstable.Node) int {
	levels, deepest := 0, 0
	if n.Kind == unstable.Array {
		levels++
	}
	for children := n.Children(); children.Next(); {
		if child := children.Node(); child.Kind == unstable.Key {
			levels++
		} else {
			deepest = max(deepest, tomlDepth(child))
		}
	}
	return levels + deepest
}
