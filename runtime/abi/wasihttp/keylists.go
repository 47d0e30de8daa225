package wasihttp

import (
	"encoding/json"
	"errors"
	"slices"
)

// elementOverhead is the host memory that a key, a row or a value needs besides its content, in bytes.
const elementOverhead = 24

var errResultTooLarge = errors.New("the result does not fit into the function's memory: raise limits.memory")

// listKeys (bucket, optional cursor, result) returns a page of keys and an optional cursor for the next page.
func listKeys(c *Call, p []uint64) {
	keys, next, err := c.keyPage(getResource[bucketName](c, p[0]), c.readOptionalString(p[1:]))
	if result := p[4]; c.putStoreResult(result, 4, err) {
		c.putStrings(result+4, keys)
		c.putOptionalString(result+12, next)
	}
}

// listKeysFromOffset is listKeys for the first draft of wasi:keyvalue, whose cursor is a number. A number cannot hold a
// position among changing keys, so one page has all remaining keys.
func listKeysFromOffset(c *Call, p []uint64) {
	keys, _, err := c.allKeys(getResource[bucketName](c, p[0]))
	if hasCursor := p[1] != 0; hasCursor {
		keys = keys[min(p[2], uint64(len(keys))):]
	}

	if result := p[3]; c.putStoreResult(result, 8, err) {
		c.putStrings(result+8, keys)
		c.putUint8(result+16, 0)
	}
}

// allKeys returns the sorted keys of a bucket, and the bytes of host memory that they take.
func (c *Call) allKeys(b bucketName) (keys []string, size int64, _ error) {
	for from := ""; ; {
		page, next, err := c.keyPage(b, from)
		if err != nil {
			return nil, 0, err
		}

		for _, key := range page {
			size += int64(len(key) + elementOverhead)
		}
		if size > c.config.MemoryLimit {
			return nil, 0, errResultTooLarge
		}

		keys, from = append(keys, page...), next
		if next == "" {
			slices.Sort(keys)
			return slices.Compact(keys), size, nil // a key that changes during the listing can appear twice
		}
	}
}

// keyPage returns the page of keys at a cursor, and the next page's cursor or "".
func (c *Call) keyPage(b bucketName, from string) (keys []string, next string, _ error) {
	v, err := c.storeRoundTrip(b.listRequest(from), nil)
	if err != nil || v == nil {
		return nil, "", err
	}

	var page struct {
		Keys []struct{ Key string }
		Next string
	}
	err = json.Unmarshal(v.data, &page)
	for _, k := range page.Keys {
		keys = append(keys, k.Key)
	}
	return keys, page.Next, err
}

// putStrings writes a list<string>.
func (c *Call) putStrings(p uint64, list []string) {
	at := c.putArray(p, len(list), 8, 4)
	for i, s := range list {
		putList(c, at+8*uint64(i), s)
	}
}
