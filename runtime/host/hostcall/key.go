package hostcall

import (
	"context"
	"crypto"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"runtime"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/sys/timeslice"
)

// keyInfo is an asymmetric key as the guest keeps it. The guest passes it back as the first argument of the key
// operations, which parse and validate DER again and ignore the descriptive fields.
type keyInfo struct {
	DER      []byte `json:"der"` // PKCS #8 or SubjectPublicKeyInfo
	Private  bool   `json:"private"`
	Kind     string `json:"kind"`               // "RSA", "P-256", "P-384", "P-521", "Ed25519" or "X25519"
	Bits     int    `json:"bits,omitempty"`     // size of an RSA modulus
	Exponent int    `json:"exponent,omitempty"` // public exponent of an RSA key
}

const (
	kindRSA     = "RSA"
	kindEd25519 = "Ed25519"
	kindX25519  = "X25519"

	// The limits keep each RSA operation, which cannot be interrupted, below about 100 ms.
	minRSABits          = 1024
	maxRSABits          = 8192
	maxGeneratedRSABits = 4096

	invalidKeyErrorCode = "ERR_OSSL_UNSUPPORTED"
)

var curvesByName = map[string]elliptic.Curve{"P-256": elliptic.P256(), "P-384": elliptic.P384(), "P-521": elliptic.P521()}

var (
	errUnsupportedKeyType = Errorf(CodeUnsupported, "the key type or curve is not supported: use RSA, P-256, P-384, P-521, Ed25519 or X25519")
	errIncompatibleKey    = Errorf("ERR_CRYPTO_INCOMPATIBLE_KEY", "this type of key does not support the operation or format")
	errRSASize            = Errorf(CodeUnsupported, "RSA keys must have between %d and %d bits, and two primes of similar size", minRSABits, maxRSABits)
)

// privateKey is implemented by all private keys of the standard library.
type privateKey interface{ Public() crypto.PublicKey }

func publicKeyOf(key any) any {
	if private, ok := key.(privateKey); ok {
		return private.Public()
	}
	return key
}

// classifyKey returns the descriptive fields of a supported key.
func classifyKey(key any) (info keyInfo, err error) {
	_, info.Private = key.(privateKey)
	switch public := publicKeyOf(key).(type) {
	case *rsa.PublicKey:
		info.Kind, info.Bits, info.Exponent = kindRSA, public.N.BitLen(), public.E
		if info.Bits < minRSABits || info.Bits > maxRSABits {
			err = errRSASize
		}
	case *ecdsa.PublicKey:
		if info.Kind = public.Params().Name; curvesByName[info.Kind] == nil {
			err = errUnsupportedKeyType
		}
	case ed25519.PublicKey:
		info.Kind = kindEd25519
	case *ecdh.PublicKey:
		info.Kind = kindX25519
	default:
		err = errUnsupportedKeyType
	}
	return info, err
}

// fuelPerOperation returns the cost of parsing the key and using it once.
func (k keyInfo) fuelPerOperation() int {
	switch {
	case k.Kind == kindRSA && k.Private:
		return k.Bits * k.Bits * k.Bits / 6000
	case k.Kind == kindRSA:
		return k.Bits * k.Bits / 50
	case k.Kind == "P-521":
		return 2_000_000
	case k.Kind == "P-384":
		return 700_000
	}
	return 100_000
}

// keyResult converts a key to the form that the guest keeps.
func (c *Call) keyResult(key any, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	info, err := classifyKey(key)
	if err != nil {
		return nil, err
	}
	c.Charge(info.fuelPerOperation())
	if info.Private {
		info.DER, err = x509.MarshalPKCS8PrivateKey(key)
	} else {
		info.DER, err = x509.MarshalPKIXPublicKey(key)
	}
	return info, err
}

// keyArg parses a keyInfo argument and charges for one operation with it.
func (c *Call) keyArg(i int) any {
	var info keyInfo
	c.JSON(i, &info)
	return c.loadKey(info)
}

func (c *Call) loadKey(info keyInfo) any {
	format := "spki"
	if info.Private {
		format = "pkcs8"
	}
	key, err := c.parseDER(format, info.DER)
	if err == nil {
		info, err = classifyKey(key)
	}
	if err != nil {
		panic(opErrorPanic{err})
	}
	c.Charge(info.fuelPerOperation())
	return key
}

// keyExtractPublic implements key.public(key).
func keyExtractPublic(c *Call) (any, error) { return c.keyResult(publicKeyOf(c.keyArg(0)), nil) }

// keyGenerate implements key.generate(kind, RSA modulus length, RSA exponent) and returns the private key.
func keyGenerate(c *Call) (any, error) {
	c.session.host.Random()
	switch kind := c.String(0); {
	case kind == kindRSA:
		if c.Int(2) != 65537 {
			return nil, Errorf(CodeUnsupported, "RSA keys can only be generated with the public exponent 65537")
		}
		return c.keyResult(c.generateRSA(c.intArgInRange(1, minRSABits, maxGeneratedRSABits, "the RSA modulus length must be between %d and %d bits, got %d")))
	case kind == kindEd25519:
		_, key, err := ed25519.GenerateKey(nil)
		return c.keyResult(key, err)
	case kind == kindX25519:
		return c.keyResult(ecdh.X25519().GenerateKey(rand.Reader))
	case curvesByName[kind] != nil:
		return c.keyResult(ecdsa.GenerateKey(curvesByName[kind], rand.Reader))
	}
	return nil, errUnsupportedKeyType
}

// rsaKeyGenSlots limits the CPU cores that RSA key generation can occupy on a node, and divides them among the functions.
var rsaKeyGenSlots = timeslice.New(max(1, runtime.GOMAXPROCS(0)/2))

// generateRSA runs the search for primes, which can take seconds and cannot be interrupted, in a goroutine. A request
// that reaches its deadline leaves the goroutine behind, and the goroutine holds its slot until it finishes.
func (c *Call) generateRSA(bits int) (*rsa.PrivateKey, error) {
	const signaturesPerKey = 80 // finding the primes costs about as much as this many signatures
	c.Charge(signaturesPerKey * keyInfo{Kind: kindRSA, Private: true, Bits: bits}.fuelPerOperation())
	ctx, generated := c.Context(), make(chan *rsa.PrivateKey, 1)
	go func() {
		share := timeslice.From(ctx)
		turn := timeslice.Turn{Share: timeslice.Share{Scheduler: rsaKeyGenSlots, Function: share.Function}}
		if !turn.Next(ctx, 0) {
			return
		}
		defer turn.End()
		began := time.Now()
		key, _ := rsa.GenerateKey(rand.Reader, bits) // It only fails for sizes below minRSABits.
		share.Charge(time.Since(began))
		generated <- key
	}()
	var key *rsa.PrivateKey
	c.session.host.Await(func() {
		defer timeline.From(ctx).Begin(timeline.Compute, "").End()
		select {
		case key = <-generated:
		case <-ctx.Done():
		}
	})
	c.Charge(0)
	return key, context.Cause(ctx)
}
