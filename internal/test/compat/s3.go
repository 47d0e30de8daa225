//go:build ignore

// Command s3 runs an S3 server on loopback until it gets SIGTERM. Run it as `s3 WEED DIRECTORY`. It prints the endpoint
// once the bucket "media" accepts writes with the keys in DIRECTORY/credentials.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/perigee-edge/perigee/internal/test/s3test"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	server, err := s3test.Run(ctx, os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	defer server.Stop()
	fmt.Println(server.Endpoint)
	<-ctx.Done()
}
