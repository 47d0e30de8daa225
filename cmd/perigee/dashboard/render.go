package dashboard

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/json"
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime/host/assets"
)

//go:embed templates static
var files embed.FS

// Notices holds the licenses of the embedded libraries and the map.
//
//go:embed static/lib/licenses.txt
var Notices string

// renderInterval is how often an open page is rendered again. Most renderings use only cached data.
const renderInterval = time.Second

// page is the result of loading a URL.
type page struct {
	Template string
	Title    string
	Section  string   // the current entry in the navigation
	Commands []string // arguments of the CLI commands that show the same data
	Data     any
	Status   int // 0 = 200
}

// pageLoader loads the data of a page. It is called for the first request and again for each update.
type pageLoader func(*visit) page

// view is the argument of a page's template.
type view struct {
	*visit
	page
	Content template.HTML // the output of the page's template, for the layout
}

func notFound(message string) page {
	return page{Template: "message", Title: "Not found", Data: message, Status: http.StatusNotFound}
}

func parseTemplates() (*template.Template, error) {
	return template.New("").Funcs(templateFuncs()).ParseFS(files, "templates/*.html")
}

// pageHandler serves a page as a document, or as a stream of updates to it.
func (s *Server) pageHandler(load pageLoader) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Accept") == "text/event-stream" {
			s.streamPage(w, r, load)
			return
		}
		v, err := s.render(r, load, navigationPatience)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		s.writeHTML(w, r, max(v.Status, http.StatusOK), "layout", v)
	}
}

// render loads a page and executes its template.
func (s *Server) render(r *http.Request, load pageLoader, patience time.Duration) (*view, error) {
	v := &view{visit: s.newVisit(r, patience)}
	switch err := v.parseRange(); {
	case err != nil:
		v.page = page{Template: "message", Title: "Invalid address", Data: err.Error(), Status: http.StatusBadRequest}
	case !v.loadNodes():
		v.page = page{
			Template: "unreachable",
			Title:    "Cluster unreachable",
			Commands: []string{"status"},
			Status:   http.StatusBadGateway,
		}
	default:
		v.page = load(v.visit)
	}
	var b strings.Builder
	for _, name := range []string{"notices", v.Template, "footer"} {
		if err := s.templates.ExecuteTemplate(&b, name, v); err != nil {
			return nil, err
		}
	}
	v.Content = template.HTML(b.String()) // html/template has escaped it
	return v, nil
}

// streamPage sends the page's content whenever it changes. Each message is a JSON string. In between, the event "unchanged"
// lets the browser tell a quiet cluster from a process that is suspended.
func (s *Server) streamPage(w http.ResponseWriter, r *http.Request, load pageLoader) {
	w.Header().Set("Content-Type", "text/event-stream")
	var sent template.HTML
	for {
		v, err := s.render(r, load, updatePatience)
		if err != nil {
			return // the browser shows that it is disconnected, and a reload shows the error
		}
		if v.Content != sent {
			sent = v.Content
			fmt.Fprint(w, "retry: 2000\ndata: ")
			encoder := json.NewEncoder(w)
			encoder.SetEscapeHTML(false)
			_ = encoder.Encode(sent) // Flush reports a write error
			fmt.Fprint(w, "\n")
		} else {
			fmt.Fprint(w, "event: unchanged\ndata:\n\n")
		}
		if http.NewResponseController(w).Flush() != nil || !backoff.Sleep(r.Context(), renderInterval) {
			return
		}
	}
}

func (s *Server) writeHTML(w http.ResponseWriter, r *http.Request, status int, name string, data any) {
	var b bytes.Buffer
	if err := s.templates.ExecuteTemplate(&b, name, data); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	writeCompressed(w, r, status, b.Bytes())
}

func serveStatic(w http.ResponseWriter, r *http.Request) {
	body, err := files.ReadFile(strings.TrimPrefix(r.URL.Path, "/"))
	if err != nil {
		http.NotFound(w, r)
		return
	}
	etag := fmt.Sprintf(`W/"%.8x"`, sha256.Sum256(body))
	w.Header().Set("ETag", etag)
	w.Header().Set("Cache-Control", "no-cache") // another release may serve the same URL later
	if r.Header.Get("If-None-Match") == etag {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	w.Header().Set("Content-Type", assets.MediaType(r.URL.Path))
	writeCompressed(w, r, http.StatusOK, body)
}

// writeCompressed writes a response, with gzip if the client accepts it. That helps through an SSH tunnel.
func writeCompressed(w http.ResponseWriter, r *http.Request, status int, body []byte) {
	w.Header().Set("Vary", "Accept-Encoding")
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		var b bytes.Buffer
		zw, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed) // the level is valid, and writes to a buffer do not fail
		zw.Write(body)
		zw.Close()
		body = b.Bytes()
		w.Header().Set("Content-Encoding", "gzip")
	}
	w.WriteHeader(status)
	w.Write(body)
}
