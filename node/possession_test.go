package node_test

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

func TestScopedKeyCannotDeployAnotherFunctionsBundleByItsDigest(t *testing.T) {
	t.Parallel()
	f, ctx := cluster(t, "fra", "wdc"), t.Context()
	key := loginWith(t, f, record.Scope{Functions: []string{"blog-*"}}).UserClient
	for _, region := range []string{"fra", "wdc"} { // The replica is the key's node, and then another.
		shop := pack(t, "shop-"+region, nil, perigee.Policy{Pin: []string{region}})
		deploy(t, f, shop)
		blog, size := *shop.Manifest, perigee.Bytes(shop.Size)
		blog.Name = "blog-" + region

		_, err := key.Deploy(ctx, &blog, shop.Digest, size, strings.NewReader(""), nil)
		wantError(t, "deploy without the content", err, "has not uploaded bundle")

		status, err := key.Status(ctx)
		noError(t, err)
		_, revision, err := record.Sign(key.Key, key.Cluster, key.Epoch, status.Now, nil, &record.Revision{Manifest: blog, Bundle: shop.Digest, Size: size})
		noError(t, err)
		_, err = key.Submit(ctx, revision)
		wantError(t, "submit only the record", err, "has not uploaded bundle")

		_, _, err = deployAs(ctx, key, function{&blog, shop.Archive})
		noError(t, err)
	}
}
