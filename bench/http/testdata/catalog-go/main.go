// Command catalog serves the same routes as ../catalog-rust. Its optional argument is a script that fills the database.
package main

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"html/template"
	"log"
	"net"
	"net/http"
	"os"

	_ "github.com/mattn/go-sqlite3"
)

type item struct {
	ID    int     `json:"id"`
	Name  string  `json:"name"`
	Price float64 `json:"price"`
}

var page = template.Must(template.New("page").Parse(`<table>{{range .}}<tr><td>{{.ID}}</td>` +
	`<td><a href="/item/{{.ID}}">{{.Name}}</a></td><td>{{printf "%.2f" .Price}}</td></tr>{{end}}</table>`))

func main() {
	db, err := sql.Open("sqlite3", "catalog.db")
	if err == nil && len(os.Args) > 1 {
		err = runScript(db, os.Args[1])
	}
	if err != nil {
		log.Fatal(err)
	}

	http.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "hello") })
	http.HandleFunc("GET /api", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(generate(20))
	})
	http.HandleFunc("GET /page", func(w http.ResponseWriter, _ *http.Request) { render(w, generate(500)) })
	http.HandleFunc("GET /sql", func(w http.ResponseWriter, _ *http.Request) {
		items, err := query(db)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		render(w, items)
	})
	log.Fatal(http.ListenAndServe(net.JoinHostPort(os.Getenv("HOST"), os.Getenv("PORT")), nil))
}

func runScript(db *sql.DB, file string) error {
	script, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	_, err = db.Exec(string(script))
	return err
}

func generate(count int) []item {
	items := make([]item, count)
	for id := range items {
		items[id] = item{id, fmt.Sprint("item ", id), float64(37*id) / 100}
	}
	return items
}

func query(db *sql.DB) (items []item, err error) {
	rows, err := db.Query("SELECT id, name, cents FROM items WHERE shelf = ?", 1)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	for rows.Next() {
		var id, cents int
		var name string
		if err := rows.Scan(&id, &name, &cents); err != nil {
			return nil, err
		}
		items = append(items, item{id, name, float64(cents) / 100})
	}
	return items, rows.Err()
}

func render(w http.ResponseWriter, items []item) {
	w.Header().Set("Content-Type", "text/html")
	_ = page.Execute(w, items)
}
