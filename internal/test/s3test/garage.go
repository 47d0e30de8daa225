package s3test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/storage/blob"
)

const garageConfig = `metadata_dir = "meta"
data_dir = "data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = %[1]q
rpc_public_addr = %[1]q
rpc_secret = %[2]q
[s3_api]
s3_region = "garage"
api_bind_addr = %[3]q
`

// RunGarage is like Run for Garage, which ignores the conditions of writes. The result has no Client.
func RunGarage(ctx context.Context, garage, dir string) (*Server, error) {
	id, secret, keys := "GK"+strings.Repeat("0", 24), strings.Repeat("1", 64), filepath.Join(dir, "credentials")
	rpc, errRPC := freeport.Addr("127.0.0.1")
	api, errAPI := freeport.Addr("127.0.0.1")
	if err := errors.Join(errRPC, errAPI,
		os.WriteFile(filepath.Join(dir, "garage.toml"), fmt.Appendf(nil, garageConfig, rpc, secret, api), 0o600),
		os.WriteFile(keys, fmt.Appendf(nil, "[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", id, secret), 0o600),
	); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	command := func(args string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, garage, strings.Fields("-c garage.toml "+args)...)
		cmd.Dir, cmd.Env, cmd.Stderr = dir, []string{"HOME=" + dir}, log
		return cmd
	}
	s := &Server{S3Config: blob.S3Config{
		Endpoint:    "http://" + api,
		Bucket:      "media",
		Prefix:      "perigee",
		Region:      "fra",
		Credentials: keys,
	}, cmd: command("server")}
	if err := s.cmd.Start(); err != nil {
		return nil, err
	}
	for began := time.Now(); command("status").Run() != nil && time.Since(began) < time.Minute && ctx.Err() == nil; {
		backoff.Sleep(ctx, 100*time.Millisecond)
	}
	node, err := command("node id -q").Output()
	for _, args := range []string{
		fmt.Sprintf("layout assign -z test -c 10G %.16s", node), "layout apply --version 1", "bucket create media",
		"key import --yes " + id + " " + secret, "bucket allow --read --write media --key " + id,
	} {
		if err == nil {
			err = command(args).Run()
		}
	}
	if err != nil {
		s.Stop()
		return nil, fmt.Errorf("start Garage: %w\n%s", err, s.logTail())
	}
	return s, nil
}
