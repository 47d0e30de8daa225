package sfv

import (
	"errors"
	"fmt"

	"github.com/dunglas/httpsfv"
)

// Item is one value of a dictionary. The zero Item is the boolean true.
type Item struct {
	Text    string  // the value of a token or string
	Number  float64 // the value of an integer or decimal
	Kind    Kind
	Partial bool // the item has the parameter "partial"
}

// Kind is the type of an Item.
type Kind uint8

// Item types.
const (
	True Kind = iota
	False
	Number
	Text // a token or a string
)

const (
	maxDictionaryBytes   = 4096
	maxDictionaryMembers = 64
)

// partialParam is the only item parameter that the parser keeps.
const partialParam = "partial"

// ParseDictionary parses a dictionary of at most 4,096 bytes and 64 members. It ignores all parameters except
// "partial". It rejects inner lists, byte sequences, dates and display strings, which our headers never use.
func ParseDictionary(s string) (map[string]Item, error) {
	if len(s) > maxDictionaryBytes {
		return nil, fmt.Errorf("the dictionary has %d bytes, the limit is %d", len(s), maxDictionaryBytes)
	}
	parsed, err := httpsfv.UnmarshalDictionary([]string{s})
	if err != nil {
		return nil, err
	}
	keys := parsed.Names()
	if len(keys) > maxDictionaryMembers {
		return nil, fmt.Errorf("the dictionary has more than %d keys", maxDictionaryMembers)
	}

	d := make(map[string]Item, len(keys))
	for _, key := range keys {
		member, _ := parsed.Get(key)
		if d[key], err = toItem(member); err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
	}
	return d, nil
}

var errUnsupportedType = errors.New("the value is not a token, string, number or boolean")

func toItem(member httpsfv.Member) (Item, error) {
	parsed, ok := member.(httpsfv.Item)
	if !ok {
		return Item{}, errUnsupportedType
	}

	var item Item
	switch v := parsed.Value.(type) {
	case bool:
		if !v {
			item.Kind = False
		}
	case int64:
		item = Item{Kind: Number, Number: float64(v)}
	case float64:
		item = Item{Kind: Number, Number: v}
	case httpsfv.Token:
		item = Item{Kind: Text, Text: string(v)}
	case string:
		item = Item{Kind: Text, Text: v}
	default:
		return Item{}, errUnsupportedType
	}
	_, item.Partial = parsed.Params.Get(partialParam)
	return item, nil
}
