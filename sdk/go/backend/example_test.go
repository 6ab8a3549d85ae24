package backend_test

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"tigerchat/backend"
)

func ExampleSigner_Mint() {
	signer, err := backend.NewSecretSigner([]byte("read this secret from the server's key file"))
	if err != nil {
		log.Fatal(err)
	}
	rights := map[string][]backend.Right{"team.*": {backend.Read, backend.Write}}
	token, err := signer.Mint(backend.Claims{User: "ada", Lifetime: time.Hour, Cap: rights})
	fmt.Println(strings.HasPrefix(token, "eyJ"), err)
	// Output: true <nil>
}

func ExampleWebhookVerifier_VerifyRequest() {
	verifier, err := backend.NewWebhookVerifier("whsec_ZXhhbXBsZSBzZWNyZXQgb2YgMzIgYnl0ZXMgaW4gYWxs")
	if err != nil {
		log.Fatal(err)
	}
	handler := func(w http.ResponseWriter, r *http.Request) {
		webhook, err := verifier.VerifyRequest(r)
		if err != nil {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		fmt.Println(webhook.Type, "in", webhook.Data.Room, "was missed by", webhook.Data.Offline)
	}

	unsigned := httptest.NewRecorder()
	handler(unsigned, httptest.NewRequest("POST", "/webhook", strings.NewReader("{}")))
	fmt.Println(unsigned.Code)
	// Output: 401
}
