package node

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/s3test"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/blob"
)

func TestContinuousBackupHasTheLayersOfImages(t *testing.T) {
	need.Long(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	server, s, ctx := s3test.Start(t), newSingle(t), t.Context()
	s.Close()
	cfg := singleConfig(t, s.dir)
	cfg.S3 = map[string]S3Service{"vault": server.S3Config}
	n, err := New(cfg)
	must(err)
	s.Node = n
	t.Cleanup(n.Close)

	image := imagetest.Layout(t, imagetest.FromFiles(t, map[string]string{"app": "a program"}, "/app"))
	m, archive := imagetest.Pack(t, fmt.Sprintf("name = 'shop'\ncontainer.image = %q", image))
	s.declare(member.PackedFunction{Manifest: m, Archive: archive})
	layer := m.Layers()[0]
	content, err := archive.OpenLayer(layer.Digest)
	must(err)
	defer content.Close()
	must(s.bundleStore.Put(ctx, archive.Digest, archive.Size, archive.Open()))
	must(s.bundleStore.Layers.Put(ctx, layer.Digest, int64(layer.Size), content))
	_, enable, err := record.Sign(s.operator, s.membership.Genesis.Cluster, 1, s.gossip.Now(), nil, &record.Backup{Service: "vault", Region: "fra", Retention: 3600})
	must(err)
	_, err = s.gossip.Submit(ctx, enable)
	must(err)

	stopped := make(chan error) // the rest of the node would discard an image that it cannot run
	go func() { stopped <- s.backups.Run(ctx) }()
	t.Cleanup(func() { <-stopped })
	poll.Within(t, 2*time.Minute, "a complete backup", func() bool { return s.monitor.BackupStatus(ctx).Destinations[0].Complete })
	bucket, err := blob.OpenBucket("vault", server.S3Config)
	must(err)
	r, err := backup.Open(ctx, bucket, backup.Options{Key: s.operator})
	must(err)
	for _, d := range []perigee.Digest{archive.Digest, layer.Digest} {
		file, _, err := r.File(ctx, d)
		must(err)
		data, err := io.ReadAll(file)
		file.Close()
		if err != nil || digest.Sum(data) != d {
			t.Errorf("the file %s differs: %v", d, err)
		}
	}
}
