package bundle

import (
	"cmp"
	"os"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

func TestRevisionStatesAtLeastTheLevelOfThePreviousRelease(t *testing.T) {
	for stated, want := range map[uint32]uint32{0: 13, 7: 13, feature.Level: feature.Level} {
		if got := WithStatedLevel(perigee.Manifest{FeatureLevel: stated}).FeatureLevel; got != want {
			t.Errorf("code that needs level %d: got %d, want %d", stated, got, want)
		}
	}
}

const storedFieldsFile = "testdata/stored-fields.txt"

func TestEveryStoredFieldHasALevelOrAnExemption(t *testing.T) {
	listed := readStoredFields(t)

	var m perigee.Manifest
	check := func(name string, set func(sample string)) {
		entry, ok := listed[name]
		delete(listed, name)
		if !ok {
			t.Errorf("an earlier release would ignore %s: give it a level, and list it in %s", name, storedFieldsFile)
		}
		if entry.level == 0 {
			return
		}

		set(cmp.Or(entry.sample, "1"))
		if got := NeededLevel(&m); got != entry.level {
			t.Errorf("a manifest with %s needs level %d, want %d: add its row to manifestKeyLevels", name, got, entry.level)
		}
	}

	visitFields(reflect.ValueOf(&m).Elem(), "", func() {}, check)
	for _, payload := range recordPayloads(t) {
		visitFields(payload, payload.Type().Name(), func() {}, check)
	}
	for name := range listed {
		t.Errorf("%s lists %s, which is not stored", storedFieldsFile, name)
	}
}

type storedField struct {
	level  uint32 // 0 if it is exempt
	sample string
}

func readStoredFields(t *testing.T) map[string]storedField {
	text, err := os.ReadFile(storedFieldsFile)
	if err != nil {
		t.Fatal(err)
	}

	fields, level := map[string]storedField{}, 0
	for line := range strings.SplitSeq(string(text), "\n") {
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '\t':
			for word := range strings.FieldsSeq(line) {
				name, sample, _ := strings.Cut(word, "=")
				fields[name] = storedField{uint32(level), sample}
			}
		case strings.HasPrefix(line, "exempt: "):
			level = 0
		default:
			if level, err = strconv.Atoi(strings.TrimPrefix(line, "level ")); err != nil {
				t.Fatalf("invalid heading %q", line)
			}
		}
	}
	return fields
}

// recordPayloads returns an empty payload of each kind. It finds the kinds in the source, so that it cannot miss a new one.
func recordPayloads(t *testing.T) (payloads []reflect.Value) {
	source, err := os.ReadFile("../cluster/record/payload.go")
	if err != nil {
		t.Fatal(err)
	}

	const emptyCBORMap = 0xa0
	for _, match := range regexp.MustCompile(` Kind = "(.+?)"`).FindAllSubmatch(source, -1) {
		payload, err := (&record.Record{Kind: record.Kind(match[1]), Payload: []byte{emptyCBORMap}}).Open()
		if err != nil {
			t.Fatal(err)
		}
		payloads = append(payloads, reflect.ValueOf(payload).Elem())
	}
	return payloads
}

// visitFields calls visit for each stored field below v, while all others are zero. commit copies a change into the
// enclosing maps, whose elements cannot be changed in place.
func visitFields(v reflect.Value, name string, commit func(), visit func(name string, set func(sample string))) {
	defer v.SetZero()

	isPartOfManifest := name == "Revision.manifest" || (v.Type() == reflect.TypeFor[perigee.Policy]() && name != "placement")
	switch {
	case isPartOfManifest || !hasFields(v.Type()):
		visit(name, func(sample string) {
			setSample(v, sample)
			commit()
		})
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			field := v.Type().Field(i)
			key, _, _ := strings.Cut(cmp.Or(field.Tag.Get("cbor"), field.Tag.Get("json")), ",")
			if field.Anonymous {
				visitFields(v.Field(i), name, commit, visit)
			} else if key != "-" && field.IsExported() {
				visitFields(v.Field(i), strings.TrimPrefix(name+"."+cmp.Or(key, field.Name), "."), commit, visit)
			}
		}
	default:
		element, store := addElement(v)
		visitFields(element, name, func() { store(); commit() }, visit)
	}
}

func hasFields(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return hasFields(t.Elem())
	}
	return t.Kind() == reflect.Struct
}

// addElement gives a pointer, slice or map one element. Call store after changing it.
func addElement(v reflect.Value) (element reflect.Value, store func()) {
	element = reflect.New(v.Type().Elem()).Elem()
	return element, func() {
		switch v.Kind() {
		case reflect.Pointer:
			v.Set(element.Addr())
		case reflect.Slice:
			v.Set(reflect.Append(reflect.Zero(v.Type()), element))
		default:
			v.Set(reflect.MakeMap(v.Type()))
			v.SetMapIndex(reflect.ValueOf("name"), element)
		}
	}
}

func setSample(v reflect.Value, sample string) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(sample)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Array:
		setSample(v.Index(0), sample)
	case reflect.Pointer, reflect.Slice, reflect.Map:
		element, store := addElement(v)
		setSample(element, sample)
		store()
	default:
		number, _ := strconv.Atoi(sample) // a zero fails the test
		v.Set(reflect.ValueOf(number).Convert(v.Type()))
	}
}

func TestRuleForAnyTCPHostWaitsForAllNodes(t *testing.T) {
	for rule, waits := range map[string]bool{"tcp://*:443": true, "tcp://*.example.com:443": false, "*": false} {
		if key := UnsupportedManifestKey(&perigee.Manifest{Outbound: []string{rule}}, uint32(feature.Base)); (key != "") != waits {
			t.Errorf("%s: the unsupported key is %q", rule, key)
		}
	}
}
