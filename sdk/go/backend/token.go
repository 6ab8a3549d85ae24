// Package backend mints tokens and verifies webhooks. To administer rooms, use [tigerchat.Admin].
package backend

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

const (
	secretBytesMin  = 32
	rsaBitsMin      = 2048
	defaultLifetime = 15 * time.Minute
)

// ErrInvalidKey means that a signing key or a webhook secret cannot be used.
var ErrInvalidKey = errors.New("tigerchat: invalid key")

// Right is something that a token allows in a room. No right implies another.
type Right string

// The rights.
const (
	Read   Right = "read"
	Write  Right = "write"
	Manage Right = "manage"
)

// Claims describe a token. Only User is required.
type Claims struct {
	User string
	// Lifetime is 15 minutes by default.
	Lifetime time.Duration
	// Cap has the rights for each room name, or prefix followed by "*". If it is nil, the tenant's default applies,
	// which is usually all rights.
	Cap map[string][]Right
	// Server makes a token for a backend, which administers the tenant and may act as any of its users.
	Server bool
	// Tenant, Issuer, Audience and KeyID are needed only if the server's configuration of the key asks for them.
	Tenant, Issuer, Audience, KeyID string
	// Relay lets a server token carry global rooms, and so write as any user in every region.
	Relay bool
}

// Signer mints tokens with one key. It is safe for concurrent use.
type Signer struct {
	method jwt.SigningMethod
	key    any
}

// NewSecretSigner signs with HS256. secret is the content of the server's key file, without the line's end.
func NewSecretSigner(secret []byte) (*Signer, error) {
	if secret = bytes.TrimRight(secret, "\r\n"); len(secret) < secretBytesMin {
		return nil, fmt.Errorf("%w: an HS256 secret needs at least %d bytes", ErrInvalidKey, secretBytesMin)
	}
	return &Signer{jwt.SigningMethodHS256, bytes.Clone(secret)}, nil
}

// NewSigner signs with EdDSA, ES256 or RS256, by the type of the key. keyFile is the content of a private key file in
// PEM, or of the token.key that `tigerchat init` writes.
func NewSigner(keyFile []byte) (*Signer, error) {
	key, err := parsePrivateKey(keyFile)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidKey, err)
	}
	switch key := key.(type) {
	case ed25519.PrivateKey:
		return &Signer{jwt.SigningMethodEdDSA, key}, nil
	case *ecdsa.PrivateKey:
		if key.Curve == elliptic.P256() {
			return &Signer{jwt.SigningMethodES256, key}, nil
		}
	case *rsa.PrivateKey:
		if key.N.BitLen() >= rsaBitsMin {
			return &Signer{jwt.SigningMethodRS256, key}, nil
		}
	}
	return nil, fmt.Errorf("%w: it must be Ed25519, P-256, or RSA of at least %d bits", ErrInvalidKey, rsaBitsMin)
}

func parsePrivateKey(text []byte) (any, error) {
	block, _ := pem.Decode(text)
	switch {
	case block == nil:
		digits, isOwnFormat := bytes.CutPrefix(bytes.TrimSpace(text), []byte("ed25519-secret "))
		seed, err := hex.DecodeString(string(digits))
		if !isOwnFormat || err != nil || len(seed) != ed25519.SeedSize {
			return nil, errors.New("it is neither PEM nor a signing key that tigerchat made")
		}
		return ed25519.NewKeyFromSeed(seed), nil
	case block.Type == "PRIVATE KEY":
		return x509.ParsePKCS8PrivateKey(block.Bytes)
	case block.Type == "EC PRIVATE KEY":
		return x509.ParseECPrivateKey(block.Bytes)
	case block.Type == "RSA PRIVATE KEY":
		return x509.ParsePKCS1PrivateKey(block.Bytes)
	}
	return nil, fmt.Errorf("it is a PEM block of type %q, not an unencrypted private key", block.Type)
}

// Mint returns a token that is valid from now on.
func (s *Signer) Mint(claims Claims) (string, error) {
	if claims.User == "" || claims.Lifetime < 0 {
		return "", errors.New("tigerchat: a token needs a User, and a Lifetime that is not negative")
	}
	// With a fraction, a token is valid at once after a revocation.
	seconds := func(at time.Time) float64 { return float64(at.UnixMilli()) / 1000 }
	now := time.Now()
	expires := now.Add(cmp.Or(claims.Lifetime, defaultLifetime))
	payload := jwt.MapClaims{"sub": claims.User, "iat": seconds(now), "exp": seconds(expires)}
	if claims.Cap != nil {
		rights := map[string][]Right{}
		for pattern, granted := range claims.Cap {
			rights[pattern] = append([]Right{}, granted...)
		}
		payload["cap"] = rights
	}
	if claims.Server {
		payload["server"] = true
	}
	if claims.Relay {
		payload["relay"] = true
	}
	for name, value := range map[string]string{"tenant": claims.Tenant, "iss": claims.Issuer, "aud": claims.Audience} {
		if value != "" {
			payload[name] = value
		}
	}
	token := jwt.NewWithClaims(s.method, payload)
	if claims.KeyID != "" {
		token.Header["kid"] = claims.KeyID
	}
	return token.SignedString(s.key)
}
