package image

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

// remoteImage is a reference to an image in a registry.
type remoteImage struct {
	ref            name.Reference
	puller         *remote.Puller
	credentialsErr error // why the registry gets no credentials, if that is a fault
}

func openRemote(ctx context.Context, reference string) (*remoteImage, error) {
	if strings.HasSuffix(reference, ".tar") || strings.HasSuffix(reference, ".tar.gz") || strings.IndexAny(reference, "./") == 0 {
		return nil, fmt.Errorf("this looks like a path: write %q for the output of `docker save`, or %q for an OCI layout", archivePrefix+reference, layoutPrefix+reference)
	}
	ref, err := name.ParseReference(strings.TrimPrefix(reference, "docker://"))
	if err != nil {
		return nil, fmt.Errorf("%w: write it in lower case, like registry.example.com/shop:1.2", err)
	}

	// Docker's settings often name a credential helper that has been uninstalled. A public image needs none.
	auth, credentialsErr := authn.Resolve(ctx, authn.DefaultKeychain, ref.Context())
	if credentialsErr != nil {
		auth = authn.Anonymous
	}
	puller, err := remote.NewPuller(remote.WithAuth(auth), remote.WithTransport(registryTransport()))
	return &remoteImage{ref, puller, credentialsErr}, err
}

// hasDigest reports whether the registry confirms that the reference still has a digest. It asks with HEAD, which Docker
// Hub does not count as a pull.
func (r *remoteImage) hasDigest(ctx context.Context, digest v1.Hash) bool {
	found, err := r.puller.Head(ctx, r.ref)
	return err == nil && found.Digest == digest
}

// variants lists the images behind the reference, and returns its digest.
func (r *remoteImage) variants(ctx context.Context) (variants, v1.Hash, error) {
	found, err := r.puller.Get(ctx, r.ref)
	if err != nil {
		return nil, v1.Hash{}, err
	}

	v := variants{}
	if found.MediaType.IsIndex() {
		index, err := found.ImageIndex()
		if err != nil {
			return nil, v1.Hash{}, err
		}
		return v, found.Digest, v.addIndex(index, "", 0)
	}
	image, err := found.Image()
	if err != nil {
		return nil, v1.Hash{}, err
	}
	return v, found.Digest, v.addImage(image)
}

// explain adds the next step to a refusal of the registry.
func (r *remoteImage) explain(err error) error {
	const local = "for an image that only your Docker has, run `docker save -o image.tar IMAGE` and write \"docker-archive:image.tar\""
	refusal, ok := errors.AsType[*transport.Error](err)
	if !ok {
		return err
	}

	login := "`docker login " + r.ref.Context().RegistryStr() + "`"
	switch refusal.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		err = fmt.Errorf("the registry denies access: check the name, or run %s; %s (%w)", login, local, err)
	case http.StatusNotFound:
		err = fmt.Errorf("the registry does not have it: check the name and the tag; %s (%w)", local, err)
	case http.StatusTooManyRequests:
		err = fmt.Errorf("the registry's limit on pulls is reached: run %s for a higher one, use a mirror, or try again later (%w)", login, err)
	}
	if r.credentialsErr != nil {
		err = fmt.Errorf("%w; no credentials were sent, because they cannot be read: correct credsStore and credHelpers in Docker's config.json (%w)", err, r.credentialsErr)
	}
	return err
}
