// Command upstream is a JSON API that calls another API. GET /OWNER/REPOSITORY returns a summary of a GitHub
// repository. The manifest must list that origin under outbound.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/perigee-edge/perigee/guest"
	_ "github.com/perigee-edge/perigee/guest/outbound" // makes http.DefaultClient send requests through the gateway
)

func init() {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{owner}/{repository}", serveRepository)
	guest.WarmUp(func() { // fill encoding/json's type cache before the first request
		_, _ = summarize([]byte(`{"full_name": "a/b", "stargazers_count": 1}`))
	})
	guest.Serve(mux)
}

func main() {} // main does not run in a function; init registers the handler

// repositoryInfo holds the fields that we use from GitHub's response.
type repositoryInfo struct {
	Name     string `json:"full_name"`
	About    string `json:"description"`
	Stars    int    `json:"stargazers_count"`
	Language string `json:"language"`
}

func serveRepository(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
	defer cancel()
	body, err := fetchRepository(ctx, r.PathValue("owner"), r.PathValue("repository"))
	if err == nil {
		body, err = summarize(body)
	}
	if err != nil {
		log.Print(err) // log the details instead of revealing the upstream to clients
		status := http.StatusBadGateway
		if errors.Is(err, errRepositoryNotFound) {
			status = http.StatusNotFound
		}
		http.Error(w, http.StatusText(status), status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body)
}

var errRepositoryNotFound = errors.New("no such repository")

// fetchRepository fetches a repository's JSON from GitHub.
func fetchRepository(ctx context.Context, owner, name string) (json.RawMessage, error) {
	u := cmp.Or(os.Getenv("API"), "https://api.github.com") + "/repos/" + url.PathEscape(owner) + "/" + url.PathEscape(name)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", "perigee-example")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return nil, errRepositoryNotFound
	default:
		return nil, fmt.Errorf("GET %s: %s", u, resp.Status)
	}
	var body json.RawMessage
	err = json.NewDecoder(http.MaxBytesReader(nil, resp.Body, 1<<20)).Decode(&body)
	return body, err
}

// summarize reduces GitHub's response to the fields that we use.
func summarize(body []byte) ([]byte, error) {
	var f repositoryInfo
	if err := json.Unmarshal(body, &f); err != nil {
		return nil, err
	}
	return json.Marshal(f)
}
