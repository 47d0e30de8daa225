// Command breadth serves the portable operations of ../js/app.js. An error ends the request with a panic.
package main

import (
	"bytes"
	"compress/gzip"
	"database/sql"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"

	_ "github.com/mattn/go-sqlite3"
	"github.com/perigee-edge/perigee/guest/blob"
	"github.com/perigee-edge/perigee/guest/queue"
	"github.com/perigee-edge/perigee/guest/state"
)

const (
	bucket = state.Bucket("kv")
	files  = blob.Store("files")
	jobs   = queue.Queue("jobs")
)

var db = must(sql.Open("sqlite3", "main.db"))

type call struct {
	*http.Request
	key, origin string
	size        int
	data        []byte
}

// calls make one call each, and return the size that it has handled.
var calls = map[string]func(c call) int{
	"kv_put": func(c call) int {
		must(bucket.Put(c.Context(), c.key, c.data))
		return len(c.data)
	},
	"kv_get": func(c call) int { return len(must(bucket.Get(c.Context(), c.key)).Data) },
	"sql_create": func(call) int {
		must(db.Exec("CREATE TABLE IF NOT EXISTS users (id INTEGER PRIMARY KEY, name TEXT, email TEXT, score REAL)"))
		return 0
	},
	"sql_insert": insertUsers,
	"sql_select": selectUsers,
	"r2_put":     func(c call) int { return int(must(files.Put(c.Context(), c.key, bytes.NewReader(c.data), nil)).Size) },
	"r2_get": func(c call) int {
		_, content, err := files.Get(c.Context(), c.key, nil)
		check(err)
		return lengthOf(content)
	},
	"queue_send": func(c call) int {
		check(jobs.Send(c.Context(), queue.Message{Data: c.data}))
		return len(c.data)
	},
	"fetch": func(c call) int { return lengthOf(must(http.Get(fmt.Sprint(c.origin, c.size))).Body) },
}

func main() {
	http.HandleFunc("POST /{name}", func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		c := call{Request: r, origin: originOf(r), size: must(strconv.Atoi(query.Get("size"))), data: must(io.ReadAll(r.Body))}
		total := 0
		for i := range must(strconv.Atoi(query.Get("calls"))) {
			c.key = fmt.Sprintf("key-%d-%d", c.size, i)
			total += calls[r.PathValue("name")](c)
		}
		fmt.Fprint(w, total)
	})
	http.HandleFunc("POST /upload", func(w http.ResponseWriter, r *http.Request) {
		relay(w, must(http.Post(originOf(r), "text/plain", r.Body)))
	})
	http.HandleFunc("POST /proxy", func(w http.ResponseWriter, r *http.Request) {
		relay(w, must(http.Get(originOf(r)+r.URL.Query().Get("size"))))
	})
	http.HandleFunc("POST /form", func(w http.ResponseWriter, r *http.Request) {
		file, _, err := r.FormFile("file")
		check(err)
		fmt.Fprint(w, lengthOf(file))
	})
	http.HandleFunc("POST /gzip", func(w http.ResponseWriter, r *http.Request) {
		data, compressor := must(io.ReadAll(r.Body)), gzip.NewWriter(w)
		must(compressor.Write(data))
		check(compressor.Close())
	})
	log.Fatal(http.ListenAndServe(os.Getenv("ADDRESS"), nil))
}

func insertUsers(c call) (count int) {
	tx := must(db.Begin())
	for id := range c.size {
		result := must(tx.Exec("INSERT OR REPLACE INTO users VALUES (?, ?, ?, random() / 1e9)", id, fmt.Sprint("Name ", id), fmt.Sprintf("user%d@example.com", id)))
		count += int(must(result.RowsAffected()))
	}
	check(tx.Commit())
	return count
}

func selectUsers(c call) (count int) {
	rows := must(db.Query("SELECT * FROM users LIMIT ?", c.size))
	for ; rows.Next(); count++ {
		var id int
		var name, email string
		var score float64
		check(rows.Scan(&id, &name, &email, &score))
	}
	check(rows.Err())
	return count
}

func originOf(r *http.Request) string { return "http://" + r.URL.Query().Get("origin") + "/" }

func lengthOf(content io.ReadCloser) int {
	defer content.Close()
	return len(must(io.ReadAll(content)))
}

func relay(w io.Writer, response *http.Response) {
	defer response.Body.Close()
	must(io.Copy(w, response.Body))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
