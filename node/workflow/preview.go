package workflow

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/truncate"
)

const (
	// plainJSON precedes a stored value that is JSON. Any other has types, as js/platform/clone.ts describes.
	plainJSON = "1"

	maxPreviewBytes = 16 << 10
)

// preview returns a stored value as JSON, which is cut if it is long. It returns "" for undefined.
func preview(stored string) string {
	if stored == "" {
		return ""
	}

	text := stored[len(plainJSON):]
	var value any
	if !strings.HasPrefix(stored, plainJSON) && json.Unmarshal([]byte(text), &value) == nil {
		if isUndefined(value) {
			return ""
		}
		var p typedPrinter
		p.print(value)
		text = p.out.String()
	}
	return truncate.WithEllipsis(text, maxPreviewBytes)
}

func isUndefined(value any) bool { return element(value, 0) == "undefined" }

// element returns nil unless list is an array that has the index. A program can store anything.
func element(list any, i int) any {
	if items, _ := list.([]any); i < len(items) {
		return items[i]
	}
	return nil
}

// typedPrinter prints a value with types much as JSON.stringify would. It stops soon after maxPreviewBytes.
type typedPrinter struct {
	out     bytes.Buffer
	objects []span // in the order by which references count them
}

// span is the place of an object in the output. Its end is 0 while it is being printed.
type span struct{ start, end int }

func (p *typedPrinter) print(value any) {
	kind, contents := element(value, 0), element(value, 1)
	switch kind {
	case nil:
		p.printPlain(value)
	case "undefined":
		p.printPlain(nil)
	case "number", "bigint":
		p.printPlain(contents)
	case "ref":
		p.printAgain(contents)
	default:
		i := len(p.objects)
		p.objects = append(p.objects, span{start: p.out.Len()})
		p.printObject(kind, contents, element(value, 2))
		p.objects[i].end = p.out.Len()
	}
}

func (p *typedPrinter) printPlain(value any) {
	encoder := json.NewEncoder(&p.out)
	encoder.SetEscapeHTML(false)
	if encoder.Encode(value) == nil {
		p.out.Truncate(p.out.Len() - len("\n"))
	}
}

func (p *typedPrinter) printAgain(reference any) {
	i, _ := reference.(float64)
	if i < 0 || i >= float64(len(p.objects)) || p.objects[int(i)].end == 0 {
		p.printPlain("[Circular]")
		return
	}
	earlier := p.objects[int(i)]
	p.out.Write(p.out.Bytes()[earlier.start:earlier.end])
}

func (p *typedPrinter) printObject(kind, contents, properties any) {
	items, _ := contents.([]any)
	switch kind {
	case "Array", "Set":
		p.printList("[", items, p.print, "]")
	case "Map":
		p.printList("[", items, func(entry any) { p.printList("[", []any{element(entry, 0), element(entry, 1)}, p.print, "]") }, "]")
	case "Object", "SparseArray":
		p.printProperties(items)
	case "Error":
		own, _ := properties.([]any)
		p.printProperties(append([]any{[]any{"name", element(contents, 0)}, []any{"message", element(contents, 1)}}, own...))
	case "Boxed":
		p.print(contents)
	case "Date":
		text, _ := contents.(string)
		if t, err := strconv.ParseInt(text, 10, 64); err == nil {
			p.printPlain(time.UnixMilli(t).UTC().Format(summaryTime))
		} else {
			p.printPlain(nil)
		}
	default: // such as ["Uint8Array", BASE64]
		p.printPlain([]any{kind, contents})
	}
}

func (p *typedPrinter) printProperties(pairs []any) {
	pairs = slices.DeleteFunc(pairs, func(pair any) bool { return isUndefined(element(pair, 1)) })
	p.printList("{", pairs, func(pair any) {
		p.printPlain(element(pair, 0))
		p.out.WriteString(":")
		p.print(element(pair, 1))
	}, "}")
}

func (p *typedPrinter) printList(opening string, items []any, printItem func(any), closing string) {
	p.out.WriteString(opening)
	for i, item := range items {
		if p.out.Len() > maxPreviewBytes {
			break
		}
		if i > 0 {
			p.out.WriteString(",")
		}
		printItem(item)
	}
	p.out.WriteString(closing)
}
