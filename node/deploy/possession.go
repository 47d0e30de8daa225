package deploy

import (
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Functions share stored bundles, and every key can read their digests. A digest must therefore not let a key run or
// read the code of a function outside its scope. Like checkAccounts, these checks apply when records enter the cluster.

// checkAuthorHasBundle reads the upload of a bundle that a replica already stores, unless the author's scope gives
// access to that bundle anyway.
func (d *Deployer) checkAuthorHasBundle(rev *perigee.Revision, archive io.Reader) error {
	author, _ := d.cfg.Gossip.Person(rev.Author)
	inScope, _ := d.usersOfBundle(rev.Author, rev.Bundle)
	if inScope || len(author.Scope.Functions) == 0 {
		return nil
	}
	h := digest.New()
	if _, err := io.Copy(h, io.LimitReader(archive, int64(rev.Size))); err != nil {
		return wrapUploadTimeout(err)
	}
	if digest.FromHash(h) != rev.Bundle {
		return errBundleNotUploaded(rev.Author, rev.Bundle)
	}
	_, _ = io.CopyN(io.Discard, archive, 1) // see storeUpload
	return nil
}

// checkBundleScope rejects a batch of records without an upload if one of its revisions names a bundle that only
// functions outside its author's scope have. It ignores malformed records.
func (d *Deployer) checkBundleScope(records ...[]byte) error {
	for _, raw := range records {
		rec, rev, err := decodeRecord[*record.Revision](raw)
		if err != nil {
			continue
		}
		author, _ := d.cfg.Gossip.Person(rec.Key)
		inScope, outOfScope := d.usersOfBundle(rec.Key, rev.Bundle)
		if outOfScope && !inScope && len(author.Scope.Functions) > 0 {
			return errBundleNotUploaded(rec.Key, rev.Bundle)
		}
	}
	return nil
}

// usersOfBundle reports whether functions within and outside a key's scope keep a bundle.
func (d *Deployer) usersOfBundle(key perigee.KeyID, bundle perigee.Digest) (inScope, outOfScope bool) {
	has := func(rev *perigee.Revision) bool { return rev.Bundle == bundle }
	for _, fn := range d.cfg.Gossip.View().Desired.Functions {
		inSplit := fn.Split != nil && has(fn.Split.Candidate)
		if has(fn.Live) || slices.ContainsFunc(fn.Kept, has) || inSplit {
			allowed := d.cfg.Gossip.InScope(key, fn.Name)
			inScope, outOfScope = inScope || allowed, outOfScope || !allowed
		}
	}
	return inScope, outOfScope
}

func errBundleNotUploaded(key perigee.KeyID, bundle perigee.Digest) error {
	text := fmt.Sprintf("key %s has not uploaded bundle %s, and no function in its scope has it: run `perigee deploy` with the sources", key, bundle.Short())
	return &gossip.RefusedError{Rule: gossip.RuleScope, Text: text}
}
