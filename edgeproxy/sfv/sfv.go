// Package sfv parses and serializes the subset of Structured Field Values (RFC 9651) that the gateway needs:
// dictionaries of tokens, strings, numbers and booleans. It is independent of any particular header.
package sfv

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// AppendKey appends a dictionary key and "=" to b, preceded by a comma if b is not empty.
func AppendKey(b []byte, key string) []byte {
	if len(b) > 0 {
		b = append(b, ", "...)
	}
	return append(append(b, key...), '=')
}

// AppendItem writes s as a token if it is one, else as a string. Characters that a string can't
// hold become "?".
func AppendItem(b []byte, s string) []byte {
	if isToken(s) {
		return append(b, s...)
	}
	return AppendString(b, s)
}

// AppendString writes s as a quoted string. Characters that a string cannot contain become question marks.
func AppendString(b []byte, s string) []byte {
	b = append(b, '"')
	for i := range len(s) {
		switch c := s[i]; {
		case c < 0x20 || c > 0x7e:
			b = append(b, '?')
		case c == '"' || c == '\\':
			b = append(b, '\\', c)
		default:
			b = append(b, c)
		}
	}
	return append(b, '"')
}

// AppendMillis writes d as a decimal of milliseconds with one digit after the point.
func AppendMillis(b []byte, d time.Duration) []byte {
	tenths := int64((d + 50*time.Microsecond) / (100 * time.Microsecond))
	b = strconv.AppendInt(b, tenths/10, 10)
	return append(b, '.', byte('0'+tenths%10))
}

// isToken reports whether s is a token (RFC 9651, section 3.3.4): those start with a letter or '*'.
func isToken(s string) bool {
	if s == "" || (!isAlpha(s[0]) && s[0] != '*') {
		return false
	}
	for i := range len(s) {
		if !isTokenChar(s[i]) {
			return false
		}
	}
	return true
}

func isAlpha(c byte) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }
func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isTokenChar(c byte) bool {
	return isAlpha(c) || isDigit(c) || strings.IndexByte("!#$%&'*+-.^_`|~:/", c) >= 0
}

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
	d := map[string]Item{}
	p := parser{strings.Trim(s, " ")}
	for p.remaining != "" {
		key, err := p.parseKey()
		if err != nil {
			return nil, err
		}
		var v Item // a key alone means true
		if p.consumeByte('=') {
			if v, err = p.parseItem(); err != nil {
				return nil, fmt.Errorf("%s: %w", key, err)
			}
		}
		if v.Partial, err = p.parseParameters(); err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
		d[key] = v
		if len(d) > maxDictionaryMembers {
			return nil, fmt.Errorf("the dictionary has more than %d keys", maxDictionaryMembers)
		}
		p.remaining = strings.TrimLeft(p.remaining, " \t")
		if p.remaining == "" {
			break
		}
		if !p.consumeByte(',') {
			return nil, fmt.Errorf("expected a comma, found %.20q", p.remaining)
		}
		if p.remaining = strings.TrimLeft(p.remaining, " \t"); p.remaining == "" {
			return nil, errors.New("the dictionary ends with a comma")
		}
	}
	return d, nil
}

// parser holds the remaining input.
type parser struct{ remaining string }

func (p *parser) consumeByte(c byte) bool {
	if p.remaining == "" || p.remaining[0] != c {
		return false
	}
	p.remaining = p.remaining[1:]
	return true
}

// consumeWhile consumes the longest prefix whose bytes satisfy pass.
func (p *parser) consumeWhile(pass func(byte) bool) string {
	n := 0
	for n < len(p.remaining) && pass(p.remaining[n]) {
		n++
	}
	out := p.remaining[:n]
	p.remaining = p.remaining[n:]
	return out
}

func (p *parser) parseKey() (string, error) {
	if p.remaining == "" || !isKeyStart(p.remaining[0]) {
		return "", fmt.Errorf("expected a key, found %.20q", p.remaining)
	}
	return p.consumeWhile(isKeyChar), nil
}

func isKeyStart(c byte) bool { return (c >= 'a' && c <= 'z') || c == '*' }
func isKeyChar(c byte) bool  { return isKeyStart(c) || isDigit(c) || strings.IndexByte("_-.", c) >= 0 }

func (p *parser) parseParameters() (found bool, err error) {
	for p.consumeByte(';') {
		p.remaining = strings.TrimLeft(p.remaining, " ")
		key, err := p.parseKey()
		if err != nil {
			return false, err
		}
		found = found || key == partialParam
		if p.consumeByte('=') {
			if _, err := p.parseItem(); err != nil {
				return false, err
			}
		}
	}
	return found, nil
}

func (p *parser) parseItem() (Item, error) {
	switch {
	case p.remaining == "":
		return Item{}, errors.New("a dictionary key has no value after \"=\"")
	case p.remaining[0] == '"':
		return p.parseString()
	case p.remaining[0] == '-' || isDigit(p.remaining[0]):
		return p.parseNumber()
	case p.remaining[0] == '?':
		return p.parseBoolean()
	case isAlpha(p.remaining[0]) || p.remaining[0] == '*':
		return Item{Kind: Text, Text: p.consumeWhile(isTokenChar)}, nil
	}
	return Item{}, fmt.Errorf("%.20q is not a token, string, number or boolean", p.remaining)
}

func (p *parser) parseString() (Item, error) {
	var b strings.Builder
	for i := 1; i < len(p.remaining); i++ {
		switch c := p.remaining[i]; {
		case c == '"':
			p.remaining = p.remaining[i+1:]
			return Item{Kind: Text, Text: b.String()}, nil
		case c == '\\':
			i++
			if i == len(p.remaining) || (p.remaining[i] != '"' && p.remaining[i] != '\\') {
				return Item{}, errors.New("bad escape in a string")
			}
			b.WriteByte(p.remaining[i])
		case c < 0x20 || c > 0x7e:
			return Item{}, fmt.Errorf("invalid character %#02x in a string", c)
		default:
			b.WriteByte(c)
		}
	}
	return Item{}, errors.New("unterminated string")
}

func (p *parser) parseNumber() (Item, error) {
	sign := ""
	if p.consumeByte('-') {
		sign = "-"
	}
	whole, fraction := p.consumeWhile(isDigit), ""
	if whole == "" || len(whole) > 15 {
		return Item{}, errors.New("a number has no digits, or more than 15")
	}
	if p.consumeByte('.') {
		fraction = p.consumeWhile(isDigit)
		if len(whole) > 12 || fraction == "" || len(fraction) > 3 {
			return Item{}, errors.New("a decimal needs at most 12 digits before the point and 1 to 3 after it")
		}
		fraction = "." + fraction
	}
	f, err := strconv.ParseFloat(sign+whole+fraction, 64)
	return Item{Kind: Number, Number: f}, err
}

func (p *parser) parseBoolean() (Item, error) {
	if len(p.remaining) < 2 || (p.remaining[1] != '0' && p.remaining[1] != '1') {
		return Item{}, errors.New("a boolean must be ?0 or ?1")
	}
	kind := True
	if p.remaining[1] == '0' {
		kind = False
	}
	p.remaining = p.remaining[2:]
	return Item{Kind: kind}, nil
}
