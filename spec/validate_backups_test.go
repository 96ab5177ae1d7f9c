package spec

import (
	"net/url"
	"testing"
)

func TestCredentialsInTheEndpointOfARepositoryURLAreFound(t *testing.T) {
	for text, want := range map[string]bool{
		"s3://bucket/orders?endpoint=https://store.example.org:9000":               false,
		"s3://bucket/orders?endpoint=https://user:password@store.example.org:9000": true,
	} {
		u, err := url.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := urlContainsSecret(u); got != want {
			t.Errorf("%s: got %t, want %t", text, got, want)
		}
	}
}
