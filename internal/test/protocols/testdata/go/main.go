package main

import (
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/guest"
	"github.com/perigee-edge/perigee/guest/blob"
)

func init() { guest.Serve(http.HandlerFunc(sign)) }

func sign(w http.ResponseWriter, r *http.Request) {
	files := blob.Store("files")
	upload, errUpload := files.Sign(r.Context(), "go", &blob.SignOptions{Method: "PUT", MaxSize: 200, IfAbsent: true, ExpiresIn: time.Hour})
	download, errDownload := files.Sign(r.Context(), "go", nil)
	if err := errors.Join(errUpload, errDownload); err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	w.Header().Set("Access-Control-Allow-Origin", "*")
	json.NewEncoder(w).Encode([]string{upload.Path, download.Path})
}

func main() {}
