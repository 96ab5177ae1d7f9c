// Package openapi validates a server's responses against its OpenAPI document in tests.
package openapi

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/getkin/kin-openapi/openapi3"
)

// Request is an operation in an OpenAPI document.
type Request struct {
	Method, Path string
	*openapi3.Operation
}

// Internal describes the requests of the routes that the published document omits, so that tests of all routes include
// them. A test of package httpapi generates it.
//
//go:embed internal.json
var Internal []byte

// Requests returns the operations in ramd's published document, followed by those in Internal. It returns an error if
// either is invalid.
func Requests(published []byte) ([]Request, error) {
	stable, err := requestsIn(published)
	if err != nil {
		return nil, err
	}
	internal, err := requestsIn(Internal)
	return append(stable, internal...), err
}

// requestsIn returns the operations in document, sorted by path and method.
func requestsIn(document []byte) ([]Request, error) {
	loader := openapi3.NewLoader()
	loaded, err := loader.LoadFromData(document)
	if err != nil {
		return nil, err
	}
	if err := loaded.Validate(loader.Context); err != nil {
		return nil, err
	}
	var all []Request
	for _, path := range slices.Sorted(maps.Keys(loaded.Paths.Map())) {
		operations := loaded.Paths.Value(path).Operations()
		for _, method := range slices.Sorted(maps.Keys(operations)) {
			all = append(all, Request{method, path, operations[method]})
		}
	}
	return all, nil
}

// URL returns the path and query, filled in with the document's parameter examples.
func (r Request) URL() string {
	path, query := r.Path, ""
	for _, p := range r.Parameters {
		switch example := p.Value.Example.(type) {
		case map[string]any:
			for name, value := range example {
				query += fmt.Sprintf("&%s=%v", name, value)
			}
		default:
			if p.Value.In == openapi3.ParameterInPath {
				path = strings.ReplaceAll(path, "{"+p.Value.Name+"}", fmt.Sprint(example))
			} else {
				query += fmt.Sprintf("&%s=%v", p.Value.Name, example)
			}
		}
	}
	if query == "" {
		return path
	}
	return path + "?" + query[1:]
}

// Check returns an error if the response's status, content type or body does not match the document.
func (r Request) Check(status int, header http.Header, body []byte) error {
	described := r.Responses.Status(status)
	if described == nil {
		return fmt.Errorf("status %d is not documented; the documented ones are %s",
			status, strings.Join(slices.Sorted(maps.Keys(r.Responses.Map())), ", "))
	}
	content := described.Value.Content.Get(header.Get("Content-Type"))
	if content == nil {
		return fmt.Errorf("content type %q is not documented", header.Get("Content-Type"))
	}
	if _, isText := described.Value.Content["text/plain"]; isText {
		return nil
	}
	var response any
	if err := json.Unmarshal(body, &response); err != nil {
		return err
	}
	return content.Schema.Value.VisitJSON(response, openapi3.EnableJSONSchema2020())
}
