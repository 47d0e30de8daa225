// Command cart is a shopping cart with a web page and an API that stores each visitor's items.
//
//	GET  /         the page
//	GET  /cart     list the items
//	POST /cart     add {"item": "tea", "count": 2}; a negative count removes items
package main

import (
	"crypto/rand"
	_ "embed"
	"encoding/json"
	"log"
	"net/http"

	"github.com/perigee-edge/perigee/guest"
	"github.com/perigee-edge/perigee/guest/state"
)

//go:embed page.html
var page []byte

// carts stores one cart per visitor, keyed by the visitor's cookie.
const carts = state.Bucket("carts")

func init() { guest.Serve(handler()) }

func main() {} // main does not run in a function; init registers the handler

func handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		visitorID(w, r)
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		_, _ = w.Write(page)
	})
	mux.HandleFunc("GET /cart", showCart)
	mux.HandleFunc("POST /cart", updateCart)
	return mux
}

// visitorID returns the visitor's ID, and sets a cookie for new visitors.
func visitorID(w http.ResponseWriter, r *http.Request) string {
	if c, err := r.Cookie("visitor"); err == nil && c.Value != "" {
		return c.Value
	}
	id := rand.Text()
	http.SetCookie(w, &http.Cookie{Name: "visitor", Value: id, Path: "/", MaxAge: 30 * 24 * 3600, HttpOnly: true, SameSite: http.SameSiteLaxMode})
	return id
}

func showCart(w http.ResponseWriter, r *http.Request) {
	v, err := carts.Get(r.Context(), visitorID(w, r))
	if err == state.ErrNone {
		v.Data, err = []byte("{}"), nil
	}
	writeCart(w, v.Data, err)
}

func updateCart(w http.ResponseWriter, r *http.Request) {
	var update struct {
		Item  string `json:"item"`
		Count int    `json:"count"`
	}
	if err := json.NewDecoder(r.Body).Decode(&update); err != nil || update.Item == "" {
		http.Error(w, `send {"item": "tea", "count": 1}`, http.StatusBadRequest)
		return
	}
	var cart []byte
	err := carts.Update(r.Context(), visitorID(w, r), func(old []byte) (_ []byte, err error) { // safe for concurrent updates
		items := map[string]int{}
		if old != nil {
			if err := json.Unmarshal(old, &items); err != nil {
				return nil, err
			}
		}
		if items[update.Item] += update.Count; items[update.Item] <= 0 {
			delete(items, update.Item)
		}
		cart, err = json.Marshal(items)
		return cart, err
	})
	writeCart(w, cart, err)
}

func writeCart(w http.ResponseWriter, cart []byte, err error) {
	if err != nil {
		log.Print(err)
		http.Error(w, "The cart can't be reached now.", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(cart)
}
