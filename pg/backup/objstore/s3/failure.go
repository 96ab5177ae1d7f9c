package s3

import (
	"errors"
	"net/http"
	"slices"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// Classification of S3 error codes. For a response without a body, the SDK derives the code from the status. See
// https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html.
var (
	kinds = map[string]error{
		"NoSuchBucket":               objstore.ErrNoBucket,
		"NoSuchKey":                  objstore.ErrNotFound,
		"NotFound":                   objstore.ErrNotFound,
		"NoSuchUpload":               objstore.ErrNoUpload,
		"PreconditionFailed":         objstore.ErrExists,
		"ConditionalRequestConflict": objstore.ErrConflict,
		"NotImplemented":             objstore.ErrNoConditions,
		"AccessDenied":               objstore.ErrDenied,
	}
	// The last three report a concurrent request, and a body that was damaged or truncated on its way.
	temporaryCodes = []string{
		"InternalError", "ServiceUnavailable", "SlowDown", "RequestTimeout", "Throttling",
		"OperationAborted", "BadDigest", "IncompleteBody",
	}
	expiredCodes = []string{"ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired", "InvalidAccessKeyId"}
)

// classify converts an SDK error to an objstore.Error.
func classify(err error) *objstore.Error {
	response, ok := errors.AsType[*smithyhttp.ResponseError](err)
	// Without an error status, the failure was in the connection or in reading the response.
	if !ok || response.HTTPStatusCode() < http.StatusMultipleChoices {
		return objstore.RequestError(err)
	}
	var code, message string
	if failure, ok := errors.AsType[smithy.APIError](err); ok {
		code, message = failure.ErrorCode(), failure.ErrorMessage()
	}
	status := response.HTTPStatusCode()
	// A request to the wrong region gets a redirect or status 400, with the right region in this header.
	if region := response.Response.Header.Get("X-Amz-Bucket-Region"); region != "" && status < http.StatusUnauthorized {
		message += "; the bucket is in region " + region
	}
	e := objstore.ResponseError(status, code, message)
	if kind := kinds[code]; kind != nil {
		e.Kind = kind
	}
	e.Temporary = e.Temporary || slices.Contains(temporaryCodes, code)
	e.Expired = slices.Contains(expiredCodes, code)
	return e
}

// statusOf returns the HTTP status of the response that caused an error, or zero.
func statusOf(err error) int {
	if response, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		return response.HTTPStatusCode()
	}
	return 0
}
