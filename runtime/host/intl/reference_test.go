package intl

import (
	"compress/gzip"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

var referenceFile = flag.String("reference", "testdata/reference.jsonl.gz", "results recorded by testdata/reference.mjs")

// TestIntlAPIOutputMatchesOutputRecordedFromNodeJS compares the operations with results recorded from Node.js. Only the cases that
// testdata/differences.txt explains may differ.
func TestIntlAPIOutputMatchesOutputRecordedFromNodeJS(t *testing.T) {
	need.LongOrRace(t)
	file, err := os.Open(*referenceFile)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	plain, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	known := knownDifferences(t)
	total, equal := 0, 0
	for records := json.NewDecoder(plain); records.More(); {
		var record struct {
			Spec    formatterSpec
			Results []struct {
				Op   string
				Args []any
				Want any
			}
		}
		if err := records.Decode(&record); err != nil {
			t.Fatal(err)
		}
		spec := toJSON(record.Spec)
		for _, r := range record.Results {
			total++
			got := replay(r.Op, spec, r.Args)
			if reflect.DeepEqual(got, r.Want) {
				equal++
				continue
			}
			name := fmt.Sprint(record.Spec.Service, " ", record.Spec.Locales[0], " ", record.Spec.Options, " ", r.Op, toJSON(r.Args))
			if !slices.ContainsFunc(known, func(re *regexp.Regexp) bool { return re.MatchString(name) }) {
				t.Errorf("%s\n got %s\nwant %s", name, toJSON(got), toJSON(r.Want))
			}
		}
	}
	if t.Logf("%d of %d results are equal", equal, total); total == 0 {
		t.Error("the reference is empty")
	}
}

func knownDifferences(t *testing.T) (patterns []*regexp.Regexp) {
	text, err := os.ReadFile("testdata/differences.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(string(text), "\n") {
		if line != "" && line[0] != '#' {
			patterns = append(patterns, regexp.MustCompile("^"+line))
		}
	}
	return patterns
}

// replay runs a recorded call and returns its result in the form of the record.
func replay(op, spec string, args []any) any {
	if op == "sort" {
		return sortWithComparisons(spec, args)
	}
	result := call(op, append([]any{spec}, args...)...)
	if err, ok := result.(*hostcall.Error); ok {
		return map[string]any{"error": map[string]string{hostcall.CodeRange: "RangeError", hostcall.CodeType: "TypeError"}[err.Code]}
	}
	if op == "resolve" {
		return result.(map[string]any)["resolved"]
	}
	return result
}

// sortWithComparisons sorts strings and puts the result of comparing them between each two neighbours.
func sortWithComparisons(spec string, list []any) (out []any) {
	keys := map[any]string{}
	for _, text := range list {
		keys[text] = call("sortKey", spec, text).(string)
	}
	compare := func(a, b any) int { return strings.Compare(keys[a], keys[b]) }
	list = slices.SortedStableFunc(slices.Values(list), compare)
	for i, text := range list {
		if i > 0 {
			out = append(out, float64(compare(list[i-1], text)))
		}
		out = append(out, text)
	}
	return out
}
