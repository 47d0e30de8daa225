package restore

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/placement"
)

// NodeData returns the keys of secrets, and for a continuous backup the nodes' settings.
func (s *Source) NodeData(ctx context.Context) (*backup.NodeData, error) {
	if s.nodeData != nil {
		return s.nodeData, nil
	}

	var err error
	if s.Offsite != nil {
		s.nodeData, err = s.Offsite.NodeData(ctx)
	} else {
		s.nodeData, err = s.openSealedKeys()
	}
	return s.nodeData, err
}

// Unlock lets backup files decrypt their secrets. Each gets the keys in all of them, because no node may hold those of
// another residency.
func Unlock(files []*Source, operators []ed25519.PrivateKey) {
	for _, s := range files {
		s.files, s.operators = files, operators
	}
}

func (s *Source) openSealedKeys() (*backup.NodeData, error) {
	data := new(backup.NodeData)
	for _, f := range s.files {
		sealed := f.Backup.SealedKeys()
		if sealed == nil {
			continue
		}
		if err := data.AddKeys(sealed, s.operators); err != nil {
			return nil, fmt.Errorf("read the secrets of %s: %w", f.Path, err)
		}
	}
	return data, nil
}

// Secrets decrypts the secrets and unexpired certificates that the backup has, and that the Rules allow on the Machine.
func (s *Source) Secrets(ctx context.Context) (list []backup.Secret, err error) {
	data, err := s.NodeData(ctx)
	if err != nil {
		return nil, err
	}
	for _, secret := range backup.SecretsOf(s.Backup.Desired()) {
		expired := secret.IsCertificate() && time.Now().After(secret.Expires)
		if !expired && s.mayOpen(secret) && data.Open(s.Backup.Cluster, &secret) {
			list = append(list, secret)
		}
	}
	return list, nil
}

func (s *Source) mayOpen(secret backup.Secret) bool {
	return !slices.ContainsFunc(secret.Users, func(fn *perigee.Function) bool {
		if !secret.IsCertificate() {
			return s.CheckMachine(fn.Name) != nil
		}
		p, regions := s.Rules(fn.Name)
		_, ok := placement.WithinResidency(p.Residency, s.Machine.Claims, regions)
		return !ok
	})
}

// verifySecrets returns an error if the backup lacks a secret that it should have, and that a function needs. Without an
// operator's key, it relies on the list in a file.
func (s *Source) verifySecrets(ctx context.Context, fn *perigee.Function) error {
	for _, secret := range s.Backup.NeededSecrets(&s.Serving(fn).Manifest) {
		var found bool
		switch data, err := s.NodeData(ctx); {
		case s.Offsite == nil && errors.Is(err, backup.ErrWrongKey):
			found = s.Backup.HasKeyOf(secret)
		case err != nil:
			return err
		default:
			found = data.Open(s.Backup.Cluster, &secret)
		}
		if !found {
			return fmt.Errorf("%s lacks the secret %s of %s: set it again, or start a node that has run the function", s.Path, secret.Name, fn.Name)
		}
	}
	return nil
}

// LoadSecrets sets the secrets and certificates of a backup that the cluster lacks, and returns their names. It replaces none,
// because they may have been rotated since. function, which need not be deployed, limits them. "" means all deployed functions.
func (c *Cluster) LoadSecrets(ctx context.Context, s *Source, function string) (loaded []string, err error) {
	secrets, err := s.Secrets(ctx)
	if err != nil {
		return nil, err
	}
	selected := func(fn *perigee.Function) bool {
		return fn.Name == function || (function == "" && s.Machine.Cluster.Functions[fn.Name] != nil)
	}
	var errs []error
	for _, secret := range secrets {
		i := slices.IndexFunc(secret.Users, selected)
		if i < 0 {
			continue
		}
		var added bool
		if secret.IsCertificate() {
			added, err = c.addCertificate(ctx, secret)
		} else {
			policy, _ := s.Rules(secret.Users[i].Name)
			added, err = c.addSecret(ctx, secret, policy)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("load %s: %w", secret, err))
		} else if added {
			loaded = append(loaded, secret.String())
		}
	}
	return loaded, errors.Join(errs...)
}

func (c *Cluster) addSecret(ctx context.Context, s backup.Secret, policy *perigee.Policy) (bool, error) {
	present, err := c.Admin.Secrets(ctx, s.Owner)
	if err != nil || slices.ContainsFunc(present, func(p admin.SecretStatus) bool { return p.Name == s.Name }) {
		return false, err
	}
	_, _, err = c.Admin.SetSecret(ctx, s.Owner, s.Name, s.Value, policy)
	return true, err
}

// addCertificate does nothing unless the certificate covers a host that is served without one.
func (c *Cluster) addCertificate(ctx context.Context, s backup.Secret) (bool, error) {
	hosts, err := c.Admin.Certs(ctx)
	needs := func(h admin.CertStatus) bool {
		_, domain, _ := strings.Cut(h.Host, ".")
		return h.Expires.IsZero() && (h.Host == s.Name || "*."+domain == s.Name)
	}
	if err != nil || !slices.ContainsFunc(hosts, needs) {
		return false, err
	}
	in := admin.CertImport{Host: s.Name}
	if err := json.Unmarshal(s.Value, &in); err != nil {
		return false, err
	}
	return true, c.Admin.ImportCert(ctx, in)
}
