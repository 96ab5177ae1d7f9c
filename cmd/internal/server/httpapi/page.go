package httpapi

import (
	"net/http"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/page"
)

// addPage adds the live page for browsers.
func (s *Server) addPage(mux *http.ServeMux) { mux.HandleFunc("GET "+page.Prefix, page.ServeFile) }

// orPage answers browsers with the live page, and passes on all other requests for the same path. Nobody types a token into a
// page that has come in clear text: others on the network could have changed it.
func (s *Server) orPage(health http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case s.Nodes == nil || !page.IsAskedFor(r):
			health(w, r)
		case s.InClearText != nil && s.InClearText(r):
			http.Redirect(w, r, "https://"+r.Host+"/", http.StatusTemporaryRedirect)
		default:
			page.Serve(w, r, s.Nodes())
		}
	}
}

// shareWithNodes lets the live page of one node read the answers of another. Browsers keep them from all other sites.
// Every request still needs its token, which the page sends in a header, and no browser adds by itself. A browser that
// would send it in clear text is not permitted to.
func (s *Server) shareWithNodes(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		origin := r.Header.Get("Origin")
		_, addr, _ := strings.Cut(origin, "://")
		isOfNode := s.Nodes != nil && addr != "" && strings.HasPrefix(r.URL.Path, api.Prefix) && slices.Contains(s.Nodes(), addr)
		if !isOfNode || s.InClearText != nil && s.InClearText(r) {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Access-Control-Allow-Origin", origin)
		w.Header().Add("Vary", "Origin")
		if r.Method == http.MethodOptions && r.Header.Get("Access-Control-Request-Method") != "" {
			w.Header().Set("Access-Control-Allow-Headers", "Authorization, Content-Type")
			w.Header().Set("Access-Control-Max-Age", "600")
			w.WriteHeader(http.StatusNoContent)
			return
		}
		r.Header.Del("Origin") // a leader to which the request is forwarded would add the same headers again
		next.ServeHTTP(w, r)
	})
}
