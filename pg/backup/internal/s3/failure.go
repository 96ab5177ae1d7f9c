package s3

import (
	"encoding/xml"
	"net/http"

	"github.com/ramhq/ram/pg/backup/internal/rest"
)

// kinds says what the names of errors mean.
var kinds = map[string]error{
	"NoSuchBucket":               rest.ErrNoBucket,
	"NoSuchKey":                  rest.ErrNotFound,
	"NoSuchUpload":               rest.ErrNoUpload,
	"PreconditionFailed":         rest.ErrExists,
	"ConditionalRequestConflict": rest.ErrConflict,
	"NotImplemented":             rest.ErrNoConditions,
	"AccessDenied":               rest.ErrDenied,
}

// passing and expired tell whether a request can succeed when it is sent again, as it
// is or with new credentials.
var (
	passing = map[string]bool{"InternalError": true, "ServiceUnavailable": true, "SlowDown": true, "RequestTimeout": true, "Throttling": true}
	expired = map[string]bool{"ExpiredToken": true, "ExpiredTokenException": true, "TokenRefreshRequired": true, "InvalidAccessKeyId": true}
)

// failure is the body of an answer that reports an error. The token service puts it
// into another element.
type failure struct {
	XMLName xml.Name
	Code    string
	Message string
	Inner   *failure `xml:"Error"`
}

func explain(answer *rest.Answer, e *rest.Error) {
	var f failure
	if xml.Unmarshal(answer.Body, &f) == nil && f.Inner != nil {
		f = *f.Inner
	}
	e.Code, e.Message = f.Code, f.Message
	e.Again = e.Again || passing[f.Code]
	e.Expired = expired[f.Code]
	if kind := kinds[f.Code]; kind != nil {
		e.Kind = kind
	} else if f.Code == "" {
		e.Kind = ofStatus(answer.Status, e.Kind)
	}
	if region := answer.Header.Get("X-Amz-Bucket-Region"); region != "" && answer.Status < http.StatusUnauthorized {
		e.Message += "; the bucket is in region " + region
	}
}

// ofStatus is for servers whose answers have no body.
func ofStatus(status int, kind error) error {
	switch status {
	case http.StatusNotFound:
		return rest.ErrNotFound
	case http.StatusPreconditionFailed:
		return rest.ErrExists
	case http.StatusNotImplemented:
		return rest.ErrNoConditions
	}
	return kind
}
