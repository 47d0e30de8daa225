package image_test

import (
	"archive/tar"
	"fmt"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
)

func dir(name string, owner int, mode int64) tar.Header {
	return tar.Header{Typeflag: tar.TypeDir, Name: name + "/", Uid: owner, Gid: owner, Mode: mode}
}

func link(name, target string) tar.Header {
	return tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target}
}

// withDirectories returns an image with the directories of the Node.js and PHP images, among others.
func withDirectories(t *testing.T, user string, volumes ...string) string {
	lower := tarOf(t,
		dir("home", 0, 0o755), dir("home/node", 1000, 0o750), dir("root", 0, 0o700), dir("app", 0, 0o755),
		dir("var/www/html", 33, 0o1777), dir("var/www/html/cache", 33, 0o700),
		dir("deleted/app", 7, 0o700), dir("emptied/app", 7, 0o700),
		link("srv/current", "../home/node"), link("loop", "/loop"), tar.Header{Name: "etc/app.conf"})
	upper := tarOf(t, tar.Header{Name: ".wh.deleted"}, tar.Header{Name: "emptied/.wh..wh..opq"})
	img := imagetest.FromLayers(t, server, imagetest.Layer(t, lower), imagetest.Layer(t, upper))

	return imagetest.Layout(t, imagetest.Configure(t, img, func(c *v1.ConfigFile) {
		c.Config.User, c.Config.Volumes = user, map[string]struct{}{}
		for _, volume := range volumes {
			c.Config.Volumes[volume] = struct{}{}
		}
	}))
}

// wantDirs checks a list of "PATH OWNER MODE" against what an overlay shows: the highest layer that has anything in a
// directory decides, and a directory without a header is root's.
func (p packed) wantDirs(t *testing.T, list string) {
	t.Helper()
	for want := range strings.SplitSeq(list, ", ") {
		name, _, _ := strings.Cut(want, " ")
		got := name + " missing"
		for _, l := range p.images[0].Layers {
			only := p.images[0]
			only.Layers = []perigee.Layer{l}
			headers := packed{p.Archive, []perigee.Image{only}}.headers(t)
			for entry := range headers {
				if strings.HasPrefix(entry, name+"/") {
					got = name + " 0 755"
				}
			}
			if h := headers[name+"/"]; h != nil {
				got = fmt.Sprintf("%s %d %o", name, h.Uid, h.Mode)
			}
		}
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestFolderKeepsTheImagesDirectories(t *testing.T) {
	a := newAuthor(t)
	a.write("cache/a", "")
	for _, test := range []struct{ user, target, want string }{
		{"node", "/home/node/app", "home 0 755, home/node 1000 755, home/node/app 0 1777"},
		{"1000:1000", "/home/node", "home/node 1000 1777, home/node/cache 0 1777"},
		{"", "/var/www/html", "var/www/html 33 1777, var/www/html/cache 33 755"},
		{"node", "/srv/current/app", "srv/current missing, home/node 1000 755, home/node/app/cache 0 1777"},
		{"", "/deleted/app", "deleted/app 0 755"},
		{"", "/emptied/app", "emptied/app 0 755"},

		// The image's user can always reach the folder and write in it.
		{"node", "/app", "app 0 1777"},
		{"node", "/root/app", "root 0 755"},
		{"1001", "/home/node", "home/node 1000 1777"},
		{"nobody", "/home/node/app", "home/node 1000 755"},
		{"nobody", "/var/www/html", "var/www/html/cache 33 1777"},

		// A server that starts as root may read the folder as another user.
		{"", "/root/app", "root 0 755"},
	} {
		t.Run(test.user+test.target, func(t *testing.T) {
			p := a.pack(withDirectories(t, test.user), fmt.Sprintf("add = '.'\nadd_to = %q", test.target))
			p.wantDirs(t, test.want)
			if got := p.process(t).Dir; got != test.target {
				t.Errorf("the working directory is %s", got)
			}
		})
	}
	a.refuses(withDirectories(t, ""), "add = '.'\nadd_to = '/loop/app'", "form a loop")
}

func TestMissingVolumesAreCreated(t *testing.T) {
	a := newAuthor(t)
	a.write("cache/a", "")
	base := withDirectories(t, "node", "/data/db/", "/srv/current/uploads", "/var/www/html/cache", "/etc/app.conf", "/loop", "/app/cache/a")
	const want = "data/db 0 1777, home/node 1000 750, home/node/uploads 0 1777, var/www/html/cache 33 700, etc/app.conf missing"
	a.pack(base, "").wantDirs(t, want)
	a.pack(base, "add = '.'").wantDirs(t, want+", app/cache/a missing")

	if layers := a.pack(withDirectories(t, "node", "/home/node"), "").images[0].Layers; len(layers) != 2 {
		t.Errorf("an image that has its volume got the layers %v", layers)
	}
}
