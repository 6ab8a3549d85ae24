package main

import (
	"bytes"
	"os"
	"testing"
)

func TestCodesAreCurrent(t *testing.T) {
	reference, err := os.ReadFile("../../../../docs/reference/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	want, err := generate(string(reference))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile("../../codes.go"); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("codes.go is out of date: run `go generate` in sdk/go (read error: %v)", err)
	}
}
