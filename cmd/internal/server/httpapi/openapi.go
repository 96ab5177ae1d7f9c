package httpapi

import (
	_ "embed"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/api"
)

// openAPIPath serves the OpenAPI document. It needs no token, because it is the same in every cluster.
const openAPIPath = api.Prefix + "/openapi.json"

// openAPI is the OpenAPI 3.1 document of the stable part of this API. A test generates it from the routes and types.
//
//go:embed openapi.json
var openAPI []byte

func serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(openAPI)
}
