// A function for TestMeasuresBucketLatencyOnPrimary, which builds it with the modules of examples/database.
package main

import (
	"context"
	"net/http"
	"os"

	"github.com/redis/go-redis/v9"

	"github.com/perigee-edge/perigee/guest"
	"github.com/perigee-edge/perigee/guest/state"
)

const bucket = state.Bucket("b")

var value = make([]byte, 100)

func valkey() *redis.Client {
	return redis.NewClient(&redis.Options{Addr: os.Getenv("VALKEY"), Dialer: guest.Dial, DisableIdentity: true})
}

func init() {
	handle("/put", 10, func(ctx context.Context) error {
		_, err := bucket.Put(ctx, "a", value)
		return err
	})
	handle("/call", 10, func(ctx context.Context) error { // the way of a put, up to the disk
		if _, err := bucket.Replace(ctx, "a", value, ""); err != state.ErrChanged {
			return os.ErrInvalid
		}
		return nil
	})
	handle("/state", 100, func(ctx context.Context) error {
		_, err := bucket.Get(ctx, "a")
		return err
	})
	handle("/set", 1, func(ctx context.Context) error { return valkey().Set(ctx, "a", value, 0).Err() })
	handle("/valkey", 1, func(ctx context.Context) (err error) {
		c := valkey()
		defer c.Close()
		for i := 0; i < 100 && err == nil; i++ {
			err = c.Get(ctx, "a").Err()
		}
		return err
	})
	guest.Serve(nil)
}

func handle(path string, times int, do func(context.Context) error) {
	http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		for range times {
			if err := do(r.Context()); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
		}
	})
}

func main() {}
