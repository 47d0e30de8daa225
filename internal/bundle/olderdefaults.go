package bundle

import (
	"fmt"

	"github.com/perigee-edge/perigee/internal/manifest"
)

// ErrOlderDefaults returns the refusal of a deploy that needs its owner's consent, because subject has the defaults of a
// release before 0.10.
func ErrOlderDefaults(subject string) error {
	return fmt.Errorf("%s has the defaults of a release before %s, which are no longer available. With today's defaults, a deploy may:\n"+
		"  - apply SQL migrations in folders, as Drizzle and Prisma write them, even if you have applied them by hand\n"+
		"  - run a release command from a Procfile, render.yaml, app.json or fly.toml, and the build script of package.json\n"+
		"  - publish or pack files that were left out before\n"+
		"  - shorten the history of Durable Objects to 1 GiB and move them to their users, unless history_size and object_placement say otherwise\n"+
		"  - with reads = \"local\", read SQL and blobs from copies that are up to 5 seconds old, unless the store has reads = \"primary\"\n"+
		"`perigee deploy --dry-run` lists the migrations, the release command and all files. "+
		"Check these in your project, then set compatibility = %[2]q in %s and deploy again",
		subject, manifest.CurrentCompatibility, ManifestName)
}
