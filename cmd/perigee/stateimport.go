package main

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/state"
)

const (
	importAtOnce  = 32 // writes under way, each of which waits for a round trip
	progressEvery = 2 * time.Second
)

func newStateImport(t *target) *cobra.Command {
	return &cobra.Command{
		Use: "import FUNCTION BUCKET", Short: "Write what export printed, from standard input", Args: exactly("FUNCTION", "BUCKET"),
		Long: "Import writes each key of its input, several at a time. Others stay as they are.",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
			if err != nil {
				return err
			}
			if err := reachBucket(cmd.Context(), p, args[0], args[1]); err != nil {
				return err
			}
			n, err := importKeys(cmd.InOrStdin(), newProgress(cmd.ErrOrStderr()), func(e state.Exported) error {
				r := keyRequest(http.MethodPut, e.Key, "", bytes.NewReader(e.Data()))
				if e.Type != "" {
					r.Header.Set("Content-Type", e.Type)
				}
				resp, err := p.Bucket(cmd.Context(), args[0], args[1], r)
				if err != nil {
					return fmt.Errorf("write %q: %w", e.Key, err)
				}
				return resp.Body.Close()
			})
			if err != nil {
				return fmt.Errorf("after %s: %w", count(n, "key"), err)
			}
			return t.say(cmd, map[string]int{"keys": n}, "%s written\n", count(n, "key"))
		},
	}
}

// importKeys has put write the lines of an export, and returns how many it wrote. Of two with one key the later counts.
func importKeys(from io.Reader, show *progress, put func(state.Exported) error) (written int, err error) {
	defer show.end()
	text := bufio.NewReader(from)
	switch mark, _ := text.Peek(3); {
	case string(mark) == "\ufeff":
		_, _ = text.Discard(len(mark)) // they were read
	case bytes.HasPrefix(mark, []byte("\xff\xfe")):
		return 0, errors.New("the input is UTF-16: save it as UTF-8")
	}
	results, keys := make(chan error, importAtOnce), map[string]bool{}
	wait := func() {
		for range len(keys) {
			if failed := <-results; failed != nil {
				err = cmp.Or(err, failed)
			} else {
				written++
			}
		}
		clear(keys)
	}
	defer wait()
	for in, line, shown := json.NewDecoder(text), 1, time.Now(); ; line++ {
		var e state.Exported
		if err := in.Decode(&e); err == io.EOF {
			return written, nil
		} else if err != nil {
			return written, fmt.Errorf(`line %d is not like {"key": "…", "value": "…"}: %w`, line, err)
		}
		if keys[e.Key] || len(keys) == importAtOnce {
			if wait(); err != nil {
				return written, err
			}
		}
		keys[e.Key] = true
		go func() { results <- put(e) }()
		if time.Since(shown) > progressEvery {
			show.pending("%s written", count(written, "key"))
			shown = time.Now()
		}
	}
}
