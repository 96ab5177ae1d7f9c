package azure

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/ramhq/ram/pg/backup/objstore"
)

const key = "bm90aGluZw=="

// handler is a transport that needs no network.
type handler func(http.ResponseWriter, *http.Request)

func (h handler) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	response := w.Result()
	response.Request = r
	return response, nil
}

// openWith returns a container whose requests go to a handler. environment replaces the machine's Azure settings.
func openWith(t *testing.T, environment, query string, transport http.RoundTripper) (objstore.Bucket, error) {
	t.Helper()
	for _, setting := range os.Environ() {
		if name, _, _ := strings.Cut(setting, "="); strings.HasPrefix(name, "AZURE_") || strings.HasPrefix(name, "IDENTITY_") {
			t.Setenv(name, "")
			os.Unsetenv(name)
		}
	}
	for setting := range strings.FieldsSeq("AZURE_TOKEN_CREDENTIALS=ManagedIdentityCredential " + environment) {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
	parameters, err := url.ParseQuery(query)
	if err != nil {
		t.Fatal(err)
	}
	b, err := open("c", parameters)
	if err == nil {
		b.(*bucket).http.Transport = transport
	}
	return b, err
}

func TestAccounts(t *testing.T) {
	for _, test := range []struct{ rule, environment, query, want string }{
		{"an account with its key", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY=" + key, "", "https://a.blob.core.windows.net SharedKey"},
		{"a signature", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_SAS_TOKEN=?sv=1&sig=hunter2", "", "https://a.blob.core.windows.net sig"},
		{"a signature is not sent to another service", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_SAS_TOKEN=sig=hunter2", "domain=example.com", "cannot name another service"},
		{"a connection string", "AZURE_STORAGE_CONNECTION_STRING=AccountName=a;AccountKey=" + key + ";EndpointSuffix=core.chinacloudapi.cn", "", "https://a.blob.core.chinacloudapi.cn SharedKey"},
		{"a connection string with a signature", "AZURE_STORAGE_CONNECTION_STRING=BlobEndpoint=https://x.example/;SharedAccessSignature=sig=hunter2", "", "https://x.example sig"},
		{"a token", "AZURE_STORAGE_ACCOUNT=a", "storage_account=b", "https://b.blob.core.windows.net Bearer"},
		{"an emulator", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY=" + key, "domain=localhost:10000&protocol=http", "http://localhost:10000/a SharedKey"},
		{"a CDN", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY=" + key, "domain=cdn.example&cdn=true", "https://cdn.example SharedKey"},
		{"an access tier", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY=" + key, "", "SharedKey Cool"},
		{"an incomplete connection string", "AZURE_STORAGE_CONNECTION_STRING=AccountKey=hunter2", "", "needs AccountName"},
		{"no account", "", "", "AZURE_STORAGE_ACCOUNT"},
		{"an unknown parameter", "AZURE_STORAGE_ACCOUNT=a", "key=hunter2", `"key"`},
		{"a damaged key", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY=hunter2!", "", "not base64"},
	} {
		t.Run(test.rule, func(t *testing.T) {
			var got string
			b, err := openWith(t, test.environment, test.query, handler(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/metadata/identity/oauth2/token" {
					fmt.Fprint(w, `{"access_token": "hunter2", "expires_in": 3600, "token_type": "Bearer"}`)
					return
				}
				kind, _, _ := strings.Cut(r.Header.Get("Authorization"), " ")
				if r.URL.Query().Get("sig") == "hunter2" {
					kind = "sig"
				}
				account := r.URL.Scheme + "://" + r.URL.Host + strings.TrimSuffix(r.URL.Path, "/c/x")
				//lint:ignore SA1008 The SDK does not canonicalize the keys, and this request has not passed through a server.
				got = account + " " + kind + " " + strings.Join(r.Header["x-ms-access-tier"], "")
				w.WriteHeader(http.StatusCreated)
			}))
			if err == nil {
				err = b.Put(t.Context(), "x", nil, objstore.WriteOptions{StorageClass: "Cool"})
			}
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, test.want) || strings.Contains(got, "hunter2") {
				t.Errorf("%s; want %s", got, test.want)
			}
		})
	}
}

func TestListingFollowsMarkersAndOmitsDirectories(t *testing.T) {
	const item = "<Blob><Name>%s</Name><Properties><Content-Length>7</Content-Length><ResourceType>%s</ResourceType></Properties></Blob>"
	b, err := openWith(t, "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY="+key, "", handler(func(w http.ResponseWriter, r *http.Request) {
		if marker := r.URL.Query().Get("marker"); marker != "empty" {
			fmt.Fprintf(w, "<EnumerationResults><Blobs>"+item+item+"</Blobs><NextMarker>after-%s</NextMarker></EnumerationResults>",
				"wal", "directory", "wal/x", "file", marker)
		}
	}))
	if err != nil {
		t.Fatal(err)
	}
	objects, next, err := b.List(t.Context(), "wal", "one")
	if err != nil || next != "after-one" || !slices.Equal(objects, []objstore.Object{{Key: "wal/x", Size: 7}}) {
		t.Errorf("List() = %v, %q, %v; want only wal/x and the marker after-one", objects, next, err)
	}
	if _, _, err := b.List(t.Context(), "wal", "empty"); err == nil {
		t.Error("an empty response was accepted as a listing")
	}
}

func TestConnectionErrorIsTemporaryAndOmitsSignature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := openWith(t, "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_SAS_TOKEN=sig=hunter2", "", &http.Transport{
			DialContext: func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED },
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := b.Delete(t.Context(), "x"); !errors.Is(err, objstore.ErrTemporary) || strings.Contains(err.Error(), "hunter2") {
			t.Error(err)
		}
	})
}

func TestFailureOfTheTokenServiceIsNotAMissingObject(t *testing.T) {
	for status, temporary := range map[int]bool{http.StatusNotFound: false, http.StatusServiceUnavailable: true} {
		synctest.Test(t, func(t *testing.T) {
			// Tokens are cached for the whole process, by client ID.
			b, err := openWith(t, "AZURE_STORAGE_ACCOUNT=a AZURE_CLIENT_ID=other", "", handler(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(status)
			}))
			if err != nil {
				t.Fatal(err)
			}
			err = b.Delete(t.Context(), "x")
			if err == nil || errors.Is(err, objstore.ErrNotFound) || errors.Is(err, objstore.ErrTemporary) != temporary {
				t.Errorf("status %d: %v", status, err)
			}
		})
	}
}
