package backend

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func pemOf(key any) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})
}

func TestMint(t *testing.T) {
	ed := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	ec, rs := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), must(rsa.GenerateKey(rand.Reader, 2048))
	for _, test := range []struct {
		algorithm string
		key       crypto.Signer
		file      []byte
	}{
		{"EdDSA", ed, pemOf(ed)},
		{"EdDSA", ed, []byte("ed25519-secret " + hex.EncodeToString(ed.Seed()) + "\n")},
		{"ES256", ec, pemOf(ec)},
		{"RS256", rs, pemOf(rs)},
	} {
		// An empty Cap means no rights, so it must not be left out.
		text := must(must(NewSigner(test.file)).Mint(Claims{User: "ada", Cap: map[string][]Right{}, KeyID: "k"}))
		key := func(*jwt.Token) (any, error) { return test.key.Public(), nil }
		token := must(jwt.Parse(text, key, jwt.WithValidMethods([]string{test.algorithm})))
		claims := token.Claims.(jwt.MapClaims)
		got := fmt.Sprintf("%v %v %v %v %.0f", claims["sub"], claims["cap"], claims["server"], token.Header["kid"],
			claims["exp"].(float64)-claims["iat"].(float64))
		if got != "ada map[] <nil> k 900" {
			t.Errorf("%s: %s", test.algorithm, got)
		}
	}
}

func TestUnfitKeys(t *testing.T) {
	_, short := NewSecretSigner([]byte("short"))
	_, public := NewSigner([]byte("ed25519-public " + strings.Repeat("0", 64)))
	_, curve := NewSigner(pemOf(must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))))
	_, empty := NewWebhookVerifier("whsec_")
	for at, err := range []error{short, public, curve, empty} {
		if !errors.Is(err, ErrInvalidKey) {
			t.Errorf("key %d gave %v", at, err)
		}
	}
}

func TestWebhookVectors(t *testing.T) {
	var vectors struct {
		Webhooks []struct {
			Name, Secret, Body string
			Headers            map[string]string
			Now                int64
			Valid              bool
		}
	}
	err := json.Unmarshal(must(os.ReadFile("../../conformance/vectors.json")), &vectors)
	if err != nil || len(vectors.Webhooks) == 0 {
		t.Fatal("no vectors: ", err)
	}
	for _, test := range vectors.Webhooks {
		verifier := must(NewWebhookVerifier(test.Secret))
		verifier.now = func() time.Time { return time.Unix(test.Now, 0) }
		request := httptest.NewRequest("POST", "/", strings.NewReader(test.Body))
		for name, value := range test.Headers {
			request.Header.Set(name, value)
		}
		webhook, err := verifier.VerifyRequest(request)
		isAccepted := err == nil && webhook.ID == "msg_1" && webhook.Data.Event.Seq == 2 && webhook.Data.Offline[0] == "bob"
		if test.Valid && !isAccepted || !test.Valid && !errors.Is(err, ErrInvalidWebhook) {
			t.Errorf("%s: %+v, %v", test.Name, webhook, err)
		}
	}
}

func TestAWebhookHasItsMentions(t *testing.T) {
	var webhook Webhook
	err := json.Unmarshal([]byte(`{"data":{"mentions":["bob","cy"]}}`), &webhook)
	if err != nil || strings.Join(webhook.Data.Mentions, " ") != "bob cy" {
		t.Errorf("%+v, %v", webhook, err)
	}
}
