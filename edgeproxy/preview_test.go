package edgeproxy

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee"
)

func TestOnlyPreviewsAskNotToBeIndexed(t *testing.T) {
	for environment, want := range map[perigee.Environment]string{
		{}:                            "nofollow",
		{Of: "shop", Name: "staging"}: "nofollow",
		{Of: "shop", Name: perigee.PreviewEnvironment, Branch: "draft"}: "nofollow, noindex",
	} {
		synctest.Test(t, func(t *testing.T) {
			p, guest, w := cachedProxy(t, perigee.Cache{}, "Cache-Control", "max-age=60", headerRobotsTag, "nofollow")
			w.change(func(m *perigee.Manifest) { m.Environment = environment })
			for _, step := range []string{"miss", "hit"} {
				equal(t, environment.Name+" "+step, strings.Join(fetched(p, "GET", "/").Header().Values(headerRobotsTag), ", "), want)
			}
			equal(t, "runs", guest.runs(), 1)
		})
	}
}
