package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
)

// load is the work of one request: it repeats an operation, whose size is in bytes, rows or keys.
type load struct{ calls, size int }

// body is the content of a request.
type body int

const (
	noBody body = iota
	textBody
	formBody
	socketHandshake
)

// answer is the content of a correct response.
type answer int

const (
	totalSize answer = iota // calls times size, which the program adds up from the results of its calls
	plainText
	gzippedText
)

// operation is a path that the programs in testdata serve.
type operation struct {
	name         string
	small, large load // the zero value omits the row
	sends        body
	returns      answer
	writer       string // the operation that stores what this one reads; this one also checks that operation's writes
	portable     bool   // Python and Go have it too
	needsStore   bool   // no native program has it, so Miniflare is the peer of every language
}

const kB, mB = 1000, 1000_000

var operations = []operation{
	{name: "kv_put", small: load{50, 100}, large: load{4, mB}, sends: textBody, portable: true, needsStore: true},
	{name: "kv_get", small: load{50, 100}, large: load{4, mB}, writer: "kv_put", portable: true, needsStore: true},
	{name: "sql_insert", small: load{50, 1}, large: load{1, 1000}, portable: true},
	{name: "sql_select", small: load{50, 1}, large: load{4, 1000}, writer: "sql_insert", portable: true},
	{name: "r2_put", small: load{50, 100}, large: load{2, 2 * mB}, sends: textBody, portable: true, needsStore: true},
	{name: "r2_get", small: load{50, 100}, large: load{2, 2 * mB}, writer: "r2_put", portable: true, needsStore: true},
	{name: "queue_send", small: load{50, 100}, large: load{4, 100 * kB}, sends: textBody, portable: true, needsStore: true},
	{name: "object_put", small: load{50, 100}, large: load{4, 100 * kB}, sends: textBody},
	{name: "object_get", small: load{50, 100}, large: load{4, 100 * kB}, writer: "object_put"},
	{name: "object_insert", large: load{1, 1000}},
	{name: "object_select", large: load{4, 1000}, writer: "object_insert"},
	{name: "cache_put", small: load{50, 100}, large: load{4, mB}, sends: textBody},
	{name: "cache_match", small: load{50, 100}, large: load{4, mB}, writer: "cache_put"},

	{name: "fetch", small: load{50, 100}, large: load{4, mB}, portable: true},
	{name: "service_rpc", small: load{50, 100}, large: load{4, 100 * kB}, sends: textBody},
	{name: "service_fetch", small: load{50, 100}, large: load{4, mB}, sends: textBody},
	{name: "object_rpc", small: load{50, 100}, large: load{4, 100 * kB}, sends: textBody},
	{name: "object_fetch", small: load{50, 100}, large: load{4, mB}, sends: textBody},
	{name: "websocket", small: load{1, 100}, sends: socketHandshake, returns: plainText},

	{name: "upload", small: load{1, kB}, large: load{1, 10 * mB}, sends: textBody, portable: true},
	{name: "proxy", small: load{1, kB}, large: load{1, 10 * mB}, returns: plainText, portable: true},
	{name: "form", small: load{1, kB}, large: load{1, 5 * mB}, sends: formBody, portable: true},
	{name: "gzip", small: load{1, 10 * kB}, large: load{1, mB}, sends: textBody, returns: gzippedText, portable: true},
	{name: "buffer", small: load{50, 100}, large: load{1, mB}, sends: textBody},
}

// row is an operation with one load.
type row struct {
	operation
	load
	label string
}

func allRows() (rows []row) {
	for _, op := range operations {
		rows = append(rows, row{op, op.small, op.name + "_small"}, row{op, op.large, op.name + "_large"})
	}
	return slices.DeleteFunc(rows, func(r row) bool { return r.calls == 0 })
}

// related returns the operation that matches, with the load of r.
func (r row) related(matches func(operation) bool) (_ row, found bool) {
	i := slices.IndexFunc(operations, matches)
	if i < 0 {
		return row{}, false
	}
	r.operation = operations[i]
	return r, true
}

// text is the start of every payload. Its words compress about as well as prose.
var text = func() []byte {
	random := rand.New(rand.NewPCG(1, 1))
	var words bytes.Buffer
	for words.Len() < 10*mB {
		fmt.Fprintf(&words, "%x ", random.IntN(5000)*7919)
	}
	return words.Bytes()
}()
