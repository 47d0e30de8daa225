// Package s3test runs a real S3 server, SeaweedFS or Garage, on loopback, and a proxy that counts its requests and injects faults.
package s3test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/blob"
)

// Server is a running S3 server with one bucket.
type Server struct {
	blob.S3Config
	Client *minio.Client

	cmd *exec.Cmd
}

// Start runs a server until the end of the test. It skips the test if weed is not installed.
func Start(t *testing.T) *Server {
	t.Helper()
	need.Toolchain(t, "seaweedfs")
	s, err := Run(t.Context(), "weed", t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.Stop()
		if t.Failed() {
			t.Logf("SeaweedFS:\n%s", s.logTail())
		}
	})
	return s
}

// Run starts the program weed in an existing directory, and waits until it stores objects. The caller must stop it.
func Run(ctx context.Context, weed, dir string) (*Server, error) {
	users, keys := filepath.Join(dir, "s3.json"), filepath.Join(dir, "credentials")
	if err := errors.Join(
		os.WriteFile(users, []byte(`{"identities":[{"name":"test","credentials":[{"accessKey":"test","secretKey":"test-secret"}],"actions":["Admin","Read","Write","List"]}]}`), 0o600),
		os.WriteFile(keys, []byte("[default]\naws_access_key_id = test\naws_secret_access_key = test-secret\n"), 0o600),
	); err != nil {
		return nil, err
	}
	args := []string{
		"server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=1024",
		"-volume.max=32", "-volume.minFreeSpace=1MiB", "-s3", "-s3.port.iceberg=0", "-s3.localSocket=s3", "-filer.localSocket=filer",
		"-s3.config=" + users,
	}
	ports := map[string]string{}
	for _, flag := range strings.Fields("master.port master.port.grpc volume.port volume.port.grpc filer.port filer.port.grpc s3.port s3.port.grpc") {
		port, err := freeport.Port("127.0.0.1")
		if err != nil {
			return nil, err
		}
		ports[flag], args = port, append(args, "-"+flag+"="+port)
	}
	host := net.JoinHostPort("127.0.0.1", ports["s3.port"])
	client, err := minio.New(host, &minio.Options{
		Creds:      credentials.NewStaticV4("test", "test-secret", ""),
		Region:     "us-east-1",
		MaxRetries: 1,
		Transport:  &http.Transport{},
	})
	if err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.CommandContext(ctx, weed, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, []string{"HOME=" + dir, "TMPDIR=" + dir}, log, log
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	s := &Server{blob.S3Config{
		Endpoint:    "http://" + host,
		Bucket:      "media",
		Prefix:      "perigee",
		Region:      "fra",
		Credentials: keys,
	}, client, cmd}
	if err := s.await(ctx); err != nil {
		s.Stop()
		return nil, fmt.Errorf("start SeaweedFS: %w\n%s", err, s.logTail())
	}
	return s, nil
}

func (s *Server) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	probe := strings.Repeat("x", 1<<20) // large enough to need a volume
	for {
		_ = s.Client.MakeBucket(ctx, s.Bucket, minio.MakeBucketOptions{}) // the write finds out
		_, err := s.Client.PutObject(ctx, s.Bucket, "probe", strings.NewReader(probe), int64(len(probe)), minio.PutObjectOptions{})
		if err == nil || !backoff.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// Stop kills the server.
func (s *Server) Stop() {
	_ = s.cmd.Process.Kill() // it may have ended
	_ = s.cmd.Wait()
}

func (s *Server) logTail() []byte {
	text, _ := os.ReadFile(filepath.Join(s.cmd.Dir, "log"))
	return text[max(0, len(text)-2000):]
}
