package httpapi

import (
	"net/http"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/page"
)

// addPage adds the files of the web interface, and the paths of its views. orPage serves the Overview.
func (s *Server) addPage(mux *http.ServeMux) {
	mux.HandleFunc("GET "+page.Prefix, page.ServeFile)
	if s.Nodes == nil {
		return
	}
	for _, path := range page.ViewPaths {
		mux.HandleFunc("GET "+path, s.servePage)
	}
}

// orPage serves the web interface to browsers and passes other requests to health.
func (s *Server) orPage(health http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if s.Nodes == nil || !page.IsRequested(r) {
			health(w, r)
			return
		}
		s.servePage(w, r)
	}
}

// servePage serves the web interface. Remote clients are redirected to https, because a page loaded in clear text could
// have been modified to steal the token.
func (s *Server) servePage(w http.ResponseWriter, r *http.Request) {
	if s.InClearText != nil && s.InClearText(r) {
		http.Redirect(w, r, "https://"+r.Host+r.URL.RequestURI(), http.StatusTemporaryRedirect)
		return
	}
	page.Serve(w, r, s.Nodes())
}

// withCORS adds CORS headers that let the live page of one node read the responses of another node. No other origin is
// allowed. Every request still needs a token, which the page sends in a header that browsers never add automatically.
// Clear-text requests get no CORS headers, so that browsers do not send the token.
func (s *Server) withCORS(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		origin := r.Header.Get("Origin")
		_, addr, _ := strings.Cut(origin, "://")
		mayBeOfNode := s.Nodes != nil && addr != "" && strings.HasPrefix(r.URL.Path, api.Prefix)
		isOfNode := mayBeOfNode && slices.Contains(s.Nodes(), addr)
		if !isOfNode || (s.InClearText != nil && s.InClearText(r)) {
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
