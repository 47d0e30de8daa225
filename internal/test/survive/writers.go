package survive

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
	"github.com/perigee-edge/perigee/storage/backupfile"
)

// writer writes one kind of data and returns the names that it attempted to write.
type writer func(ctx context.Context, number uint64) (names []string, err error)

// writers returns a writer for each kind of persistent data.
func (u *upgradeTest) writers() []writer {
	if u.StateOnly {
		return nil
	}
	all := []writer{
		u.writeRegion, u.writeFunction, u.writePlacement, u.writeSecret, u.writePurge, u.writeLogin, u.writeJoin,
		u.writeCertificate, u.writeFailedCanary, u.writeUsage,
	}
	if u.usesBucket() {
		all = append(all, u.writeBucket)
	}
	return all
}

// usesBucket reports whether the test uses a bucket. Tests with several releases do not, because the oldest
// lacks buckets.
func (u *upgradeTest) usesBucket() bool { return len(u.Programs) == 1 }

// write calls w repeatedly until ctx is done.
func (u *upgradeTest) write(ctx context.Context, w writer) {
	for ctx.Err() == nil {
		number := u.nextSequence()
		var names []string
		status, err := lastStatusOf(ctx, func(ctx context.Context) (err error) {
			names, err = w(ctx, number)
			return err
		})
		rejected := rejectedByRestart(status, err)
		for _, name := range names {
			if err == nil {
				u.recordAcked(name, number)
			} else if rejected {
				u.recordRejected(name, number)
			}
		}
		if err != nil && ctx.Err() == nil && !rejected {
			fmt.Fprintf(u.Log, "write %d %v: %v\n", number, names, err)
		}
		backoff.Sleep(ctx, 20*time.Millisecond) // leave CPU time for the nodes
	}
}

// releasedRestartMessage ends the error of a deploy that an earlier release aborts for an upgrade. Those releases send
// no error code.
const releasedRestartMessage = "the node restarts: try again"

// rejectedByRestart reports whether a write was rejected by a node that has handed its data over to a new process. Such
// a write must have no effect; after any other error the outcome is unknown. The node responds with 503 or, if a
// deploy's response has already started, with an error code.
func rejectedByRestart(status int, err error) bool {
	return err != nil && (status == http.StatusServiceUnavailable || errors.Is(err, admin.ErrRestarting) ||
		(status == http.StatusOK && strings.HasSuffix(err.Error(), releasedRestartMessage)))
}

// Names of the functions used to test deploys, placement changes, canary results and buckets.
const (
	redeployedFunction = "changing"
	placementFunction  = "placed"
	failingFunction    = "failing"
	bucketFunction     = "keeping"
)

// deployFunctions deploys the functions that the writers and clients use.
func (u *upgradeTest) deployFunctions(ctx context.Context) error {
	for _, name := range []string{redeployedFunction, placementFunction, failingFunction} {
		if err := u.deploy(ctx, name, 1, wasmtest.Answer(name), ""); err != nil {
			return err
		}
	}
	if u.usesBucket() {
		if err := u.deploy(ctx, bucketFunction, 1, wasmtest.Answer(bucketFunction), "[state.sums]"); err != nil {
			return err
		}
	}
	for _, m := range u.machines {
		pin := fmt.Sprintf("[placement]\npin = [%q]\n", m.region)
		short := pinnedFunctionName(m, false)
		err := u.deploy(ctx, short, 1, wasmtest.Answer(short), pin)
		if err == nil {
			err = u.deploy(ctx, pinnedFunctionName(m, true), 1, wasmtest.ChunkedHandler(longResponseChunks, chunkInterval), pin)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// deploy deploys a revision with the sequence number in its environment.
func (u *upgradeTest) deploy(ctx context.Context, name string, number uint64, wasm []byte, more string) error {
	return u.cluster.deploy(ctx, u.writeNode, name, wasm, fmt.Sprintf("[env]\nNUMBER = \"%d\"\n%s", number, more))
}

func (u *upgradeTest) writeRegion(ctx context.Context, number uint64) ([]string, error) {
	code := fmt.Sprintf("r%d", number%regionsPerWriter)
	_, err := u.writeNode.operator.AddRegion(ctx, perigee.RegionInfo{Code: perigee.Region(code), Point: perigee.Point{Lat: sequenceToLatitude(int(number))}})
	return []string{"region " + code}, err
}

func (u *upgradeTest) writeFunction(ctx context.Context, number uint64) ([]string, error) {
	return []string{"revision"}, u.deploy(ctx, redeployedFunction, number, wasmtest.Answer(redeployedFunction), "")
}

func (u *upgradeTest) writePlacement(ctx context.Context, number uint64) ([]string, error) {
	_, err := u.writeNode.operator.SetPlacement(ctx, placementFunction, &perigee.Policy{Max: int(number)}, "")
	return []string{"placement"}, err
}

func (u *upgradeTest) writeSecret(ctx context.Context, number uint64) ([]string, error) {
	name := fmt.Sprintf("S%d", number%regionsPerWriter)
	s, err := u.writeNode.operator.Status(ctx)
	if err != nil {
		return nil, err
	}
	_, _, err = u.writeNode.operator.SetSecret(ctx, placementFunction, name, []byte("secret"), &perigee.Policy{})
	if err == nil { // the version is a timestamp no earlier than the start of the write
		u.recordAcked("secret "+name, uint64(s.Now))
	}
	return nil, err
}

// writePurge purges the cache, using the sequence number as the tag.
func (u *upgradeTest) writePurge(ctx context.Context, number uint64) ([]string, error) {
	_, err := u.writeNode.operator.Purge(ctx, perigee.PurgeMatch{Function: placementFunction, Tag: strconv.FormatUint(number, 10)})
	return []string{"purge"}, err
}

// writeLogin creates a token, redeems it and revokes the resulting key.
func (u *upgradeTest) writeLogin(ctx context.Context, _ uint64) ([]string, error) {
	token, err := u.writeNode.operator.CreateToken(ctx, admin.TokenSpec{Kind: record.TokenDeploy, Scope: record.Scope{Functions: []string{"*"}}})
	if err != nil {
		return nil, err
	}
	id := "token " + string(token.ID())
	u.recordAcked(id, tokenCreated)
	in, err := join.Login(ctx, token)
	if err != nil {
		return nil, err
	}
	u.recordAcked(id, tokenRedeemed)
	_, err = u.writeNode.operator.Revoke(ctx, record.Revoke{Key: in.ID})
	if err == nil {
		u.recordAcked(id, tokenRevoked)
	}
	return nil, err
}

// The stages of a token, in the only order in which they can occur.
const (
	tokenCreated uint64 = 1 + iota
	tokenRedeemed
	tokenRevoked
)

// writeJoin joins a new member to the cluster without starting it.
func (u *upgradeTest) writeJoin(ctx context.Context, number uint64) ([]string, error) {
	token, err := u.writeNode.operator.CreateToken(ctx, admin.TokenSpec{Kind: record.TokenNode, Region: "fra"})
	if err != nil {
		return nil, err
	}
	id := "token " + string(token.ID())
	u.recordAcked(id, tokenCreated)
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	dir := filepath.Join(u.Dir, fmt.Sprintf("machine-%d", number))
	defer os.RemoveAll(dir)
	if _, err := join.Join(ctx, join.JoinConfig{
		Dir:    join.Dir(dir),
		Token:  token,
		ID:     perigee.NodeID(fmt.Sprintf("m-%d", number)),
		Socket: socket,
	}); err != nil {
		return nil, err
	}
	u.recordAcked(id, tokenRedeemed)
	backoff.Sleep(ctx, 500*time.Millisecond) // every member adds permanent overhead, so limit their number
	return nil, nil
}

// writeCertificate imports a certificate whose expiry time encodes the sequence number.
func (u *upgradeTest) writeCertificate(ctx context.Context, number uint64) ([]string, error) {
	host := redeployedFunction + "." + domain
	chain, key, err := selfSigned(host, u.certExpiryBase.Add(time.Duration(number)*time.Minute))
	if err == nil {
		err = u.writeNode.operator.ImportCert(ctx, admin.CertImport{Host: host, Chain: chain, Key: key})
	}
	backoff.Sleep(ctx, 100*time.Millisecond) // keep the import rate realistic
	return []string{"certificate"}, err
}

func selfSigned(host string, until time.Time) (chain, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	c := &x509.Certificate{SerialNumber: big.NewInt(until.Unix()), NotAfter: until, DNSNames: []string{host}}
	der, err := x509.CreateCertificate(rand.Reader, c, c, private.Public(), private)
	if err != nil {
		return nil, nil, err
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(private)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}), err
}

// writeFailedCanary deploys a broken revision and invokes it until its node records a failed canary.
func (u *upgradeTest) writeFailedCanary(ctx context.Context, number uint64) ([]string, error) {
	if err := u.deploy(ctx, failingFunction, number, wasmtest.Trap(), ""); err != nil {
		return nil, err
	}
	for ctx.Err() == nil {
		if _, err := u.sendRequest(ctx, failingFunction); err != nil {
			return nil, err
		}
		f, _, err := u.writeNode.operator.Function(ctx, failingFunction)
		if err != nil {
			return nil, err
		}
		nodes, err := u.writeNode.operator.Nodes(ctx)
		if err != nil {
			return nil, err
		}
		if canaryFailed(nodes, f.Live.ID) {
			return []string{"trial"}, nil
		}
		backoff.Sleep(ctx, 50*time.Millisecond)
	}
	return nil, ctx.Err()
}

// canaryFailed reports whether a revision failed its canary on any node.
func canaryFailed(nodes []admin.NodeStatus, id perigee.RevisionID) bool {
	return slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool { return n.Canaries[id] == perigee.CanaryFailed })
}

// writeUsage invokes a function to increase its usage counters.
func (u *upgradeTest) writeUsage(ctx context.Context, _ uint64) ([]string, error) {
	status, err := u.sendRequest(ctx, redeployedFunction)
	if err == nil && status == http.StatusOK {
		u.invocations++
		u.recordAcked("usage", u.invocations)
	}
	return nil, err
}

// writeBucket increments a counter in a bucket. Each result must exceed all acknowledged ones.
func (u *upgradeTest) writeBucket(ctx context.Context, _ uint64) ([]string, error) {
	sum, err := addToCounter(ctx, u.writeNode.operator, 1)
	if err == nil {
		u.bucketCounter = max(u.bucketCounter+1, sum)
		u.recordAcked("state", u.bucketCounter)
	}
	return nil, err
}

// addToCounter adds n to the counter in the bucket and returns the new value.
func addToCounter(ctx context.Context, operator *admin.UserClient, n int) (sum uint64, err error) {
	r, err := http.NewRequest(http.MethodPost, fmt.Sprintf("http://bucket/sum?add=%d", n), nil)
	if err != nil {
		return 0, err
	}
	resp, err := operator.Bucket(ctx, bucketFunction, "sums", r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	_, err = fmt.Fscan(resp.Body, &sum)
	return sum, err
}

func (u *upgradeTest) sendRequest(ctx context.Context, function string) (status int, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee/", nil)
	if err != nil {
		return 0, err
	}
	resp, err := u.writeNode.operator.Invoke(ctx, function, r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, err
}

// readStoredSequences returns the stored sequence number for each name.
func (u *upgradeTest) readStoredSequences(ctx context.Context, operator *admin.UserClient) (map[string]uint64, error) {
	there := map[string]uint64{}
	regions, err := operator.Regions(ctx)
	if err != nil {
		return nil, err
	}
	for _, r := range regions {
		there["region "+string(r.Code)] = uint64(latitudeToSequence(r.Point.Lat))
	}
	functions, err := operator.Functions(ctx)
	if err != nil {
		return nil, err
	}
	nodes, err := operator.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	for _, f := range functions {
		if f.Name == ledgerFunction {
			continue
		}
		number, err := strconv.ParseUint(f.Live.Manifest.Env["NUMBER"], 10, 64)
		if err != nil {
			return nil, err
		}
		switch f.Name {
		case redeployedFunction:
			there["revision"] = number
		case placementFunction:
			if f.Placement != nil {
				there["placement"] = uint64(f.Placement.Max)
			}
		case failingFunction:
			there["trial"] = number
			if !canaryFailed(nodes, f.Live.ID) {
				there["trial"]--
			}
		}
	}
	secrets, err := operator.Secrets(ctx, placementFunction)
	if err != nil {
		return nil, err
	}
	for _, s := range secrets {
		there["secret "+s.Name] = s.Version
	}
	tokens, err := operator.Tokens(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range tokens {
		state := tokenCreated
		if t.KeyRevoked {
			state = tokenRevoked
		} else if t.Redeemed != "" {
			state = tokenRedeemed
		}
		there["token "+string(t.ID)] = state
	}
	certs, err := operator.Certs(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range certs {
		if c.Host == redeployedFunction+"."+domain && !c.Expires.IsZero() {
			there["certificate"] = uint64(c.Expires.Sub(u.certExpiryBase) / time.Minute)
		}
	}
	if there["purge"], err = lastPurge(ctx, operator); err != nil {
		return nil, err
	}
	if u.usesBucket() {
		if err := retry(ctx, func() (err error) { there["state"], err = addToCounter(ctx, operator, 0); return err }); err != nil {
			return nil, err
		}
	}
	used, err := operator.Usage(ctx, "")
	for _, row := range used.Rows {
		if row.Function == redeployedFunction || row.Other { // usage first seen during a handover is counted under Other
			there["usage"] += row.Requests
		}
	}
	return there, err
}

// lastPurge reads the latest cache purge from a backup, because no other API lists purges.
func lastPurge(ctx context.Context, operator *admin.UserClient) (last uint64, err error) {
	file, err := operator.Backup(ctx)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	err = backupfile.Read(file, backupfile.Handler{
		Head: func(h *backupfile.Head) (ed25519.PublicKey, error) {
			c, err := x509.ParseCertificate(h.Chain[0])
			if err != nil {
				return nil, err
			}
			return c.PublicKey.(ed25519.PublicKey), nil
		},
		Record: func(raw []byte) error {
			r, err := record.Decode(raw)
			if err != nil || r.Kind != record.KindPurge {
				return err
			}
			p, err := r.Open()
			if err != nil {
				return err
			}
			number, err := strconv.ParseUint(p.(*record.Purge).Tag, 10, 64)
			last = max(last, number)
			return err
		},
	})
	return last, err
}
