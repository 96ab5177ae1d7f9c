package s3server

import (
	"net/http"
	"testing"
)

// make integration-caches runs this test to build the server in advance.
func TestServerRejectsAnonymousClients(t *testing.T) {
	response, err := http.Get(Start(t).Endpoint + "/" + Bucket)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusForbidden {
		t.Errorf("the status is %d, want %d", response.StatusCode, http.StatusForbidden)
	}
}
