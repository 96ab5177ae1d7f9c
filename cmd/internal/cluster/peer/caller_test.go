package peer

import (
	"cmp"
	"io"
	"net/http"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
)

func TestOnlyMembersMaySetForwardingHeaders(t *testing.T) {
	id := Identity{PeerToken: secret}
	r := startRamd(t, id, func(http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			StripForwardingHeaders(r)
			_, _ = io.WriteString(w, callerOf(r).Node+" "+cmp.Or(r.Header.Get(api.ClientHeader), "-")+" "+cmp.Or(r.Header.Get(ForwardedHeader), "-"))
		})
	})
	members := newTestClient(t, id)
	member := members.Transport(r.node())
	for _, c := range []struct {
		who, scheme string
		transport   http.RoundTripper
		want        string
	}{
		{"a member that forwards a request of node c", transport.MemberScheme, member, "c 10.0.0.9:1 a"},
		{"an unauthenticated client", transport.Scheme, members.HTTP.Transport, " - -"},
	} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.scheme+"://"+r.node().Addr, nil)
		if err != nil {
			t.Fatal(err)
		}
		for name, value := range map[string]string{api.ClientHeader: "10.0.0.9:1", ForwardedHeader: "a", memberHeader: "c"} {
			request.Header.Set(name, value)
		}
		resp, err := c.transport.RoundTrip(request)
		if err != nil {
			t.Fatalf("%s: %v", c.who, err)
		}
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || string(text) != c.want {
			t.Errorf("%s: %q, %v, want %q", c.who, text, err, c.want)
		}
	}
}
