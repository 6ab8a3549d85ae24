package tigerchat

// Uploads and downloads: a command for a signed URL, and then the transfer.
//
// Invariant: no request to a store has the chat token, and no error quotes a URL, whose signature grants access.

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	// transferPausesMax limits the sum of the pauses between failed attempts.
	transferPausesMax = time.Minute
	putResponseMax    = 64 << 10
	fileNameBytesMax  = 1024
)

// File is the input of [API.Upload].
type File struct {
	Name string
	// Type is a media type. The default is "application/octet-stream".
	Type string
	// Content, such as an [os.File] or a [bytes.Reader], is read to its end twice, and must not change meanwhile.
	Content io.ReaderAt
	// Progress may be nil. It is called from another goroutine, and starts again if the transfer is repeated.
	Progress func(sent, total int64)
}

// SignedURL is a short-lived address in the store of attachments. Anyone who has it can use it.
type SignedURL struct {
	URL       string    `json:"url"`
	ExpiresAt UnixMilli `json:"expires_at,string"`
	// For an upload, Attachment is the file's id, and the PUT request needs Headers and the exact Content-Length.
	Attachment string   `json:"attachment"`
	Headers    []Header `json:"headers"`
}

// Header is a header of an HTTP request.
type Header struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// UploadURL asks for a place for a file with this Type, Size and SHA256. [API.Upload] also sends it.
func (a API) UploadURL(ctx context.Context, room string, file Attachment) (SignedURL, error) {
	return invoke[SignedURL](ctx, a, "upload", object{"room": room, "size": file.Size, "sha256": file.SHA256, "content_type": file.Type})
}

// DownloadURL returns an address that saves a file of the message seq under its name. Nothing checks what it serves.
func (a API) DownloadURL(ctx context.Context, room string, seq uint64, file Attachment) (SignedURL, error) {
	name := strings.ToValidUTF8(file.Name[:min(len(file.Name), fileNameBytesMax)], "")
	return invoke[SignedURL](ctx, a, "download", object{"room": room, "attachment": file.ID, "seq": seq, "name": name})
}

// StreamURL is like [API.DownloadURL], for a player that needs the address for this long. The server limits the lifetime.
func (a API) StreamURL(ctx context.Context, room string, seq uint64, file Attachment, lifetime time.Duration) (SignedURL, error) {
	return invoke[SignedURL](ctx, a, "download", object{"room": room, "attachment": file.ID, "seq": seq, "lifetime": int64(lifetime.Seconds())})
}

// Upload stores a file for one room. Pass the result to [Attach] within 24 hours. Only ctx limits its time.
func (a API) Upload(ctx context.Context, room string, file File) (Attachment, error) {
	if file.Content == nil {
		return Attachment{}, errors.New("tigerchat: the file has no Content")
	}
	hash := sha256.New()
	size, err := io.Copy(hash, &meter{ctx: ctx, reader: io.NewSectionReader(file.Content, 0, 1<<62)})
	if err != nil {
		return Attachment{}, fmt.Errorf("tigerchat: reading the file: %w", err)
	}
	stored := Attachment{Name: file.Name, Type: cmp.Or(file.Type, unknownType), Size: size, SHA256: hex.EncodeToString(hash.Sum(nil))}

	// An encrypted file has neither a name nor a type here. The parameter lets an encrypted room refuse a file with only a name.
	declared := stored
	if stored.Name != "" && stored.Type == unknownType {
		declared.Type += "; plain=1"
	}

	sign := func() (SignedURL, error) { return a.UploadURL(ctx, room, declared) }
	prepare := func(request *http.Request) {
		// With a body, a length of zero would mean chunks.
		if request.ContentLength = size; size > 0 {
			content := io.NewSectionReader(file.Content, 0, size)
			request.Body = io.NopCloser(&meter{ctx: ctx, reader: content, total: size, report: file.Progress})
		}
	}
	return a.put(ctx, room, stored, sign, prepare)
}

// put fills a new object, and returns file with that object's id.
func (a API) put(ctx context.Context, room string, file Attachment, sign func() (SignedURL, error), prepare func(*http.Request)) (Attachment, error) {
	target, err := sign()
	if err != nil {
		return Attachment{}, err
	}
	request := storeRequest{method: http.MethodPut, target: target, prepare: prepare, limit: putResponseMax}
	request.sign = func() (SignedURL, error) {
		a.abandonUpload(ctx, room, request.target.Attachment)
		return sign()
	}
	if _, err := a.transfer(ctx, &request); err != nil {
		go a.abandonUpload(context.WithoutCancel(ctx), room, request.target.Attachment)
		return Attachment{}, err
	}
	file.ID = request.target.Attachment
	return file, nil
}

// abandonUpload cancels an upload whose transfer has not finished. If that fails, as on an older server, the upload expires.
func (a API) abandonUpload(ctx context.Context, room, id string) {
	if id == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, transferPausesMax)
	defer cancel()
	_ = a.CancelUpload(ctx, room, Attachment{ID: id})
}

// CancelUpload ends an upload that will not be sent, and its preview, so that they stop counting against the user's
// limits. It needs [FeatureContent].
func (a API) CancelUpload(ctx context.Context, room string, file Attachment) error {
	_, err := invoke[Commit](ctx, a, "upload_cancel", object{"room": room, "attachment": file.ID})
	if err != nil || file.Preview == nil {
		return err
	}
	return a.CancelUpload(ctx, room, *file.Preview)
}

// Forward has the store copy a file of the message seq, and its preview, for toRoom. The result is like that of
// [API.Upload]. It needs [FeatureContent].
func (a API) Forward(ctx context.Context, room string, seq uint64, file Attachment, toRoom string) (Attachment, error) {
	if file.Preview != nil {
		preview, err := a.Forward(ctx, room, seq, *file.Preview, toRoom)
		if err != nil {
			return Attachment{}, err
		}
		file.Preview = &preview
	}
	fields := object{"room": toRoom, "from_room": room, "from_seq": seq, "attachment": file.ID}
	return a.put(ctx, toRoom, file, func() (SignedURL, error) { return invoke[SignedURL](ctx, a, "forward", fields) }, nil)
}

// RemoveAttachment removes a file and its preview from one's own message, or as a moderator from anyone's. Readers get
// an edit. It needs [FeatureContent].
func (a API) RemoveAttachment(ctx context.Context, room string, seq uint64, id string) (Receipt, error) {
	a.files.dropID(id)
	return invoke[Receipt](ctx, a, "attachment_remove", object{"room": room, "seq": seq, "attachment": id})
}

// Download reads a file of the message seq, and checks its size and digest. It holds the whole file in memory. A
// [Client] keeps the bytes, and the next time only asks the server whether the user may still read them.
func (a API) Download(ctx context.Context, room string, seq uint64, file Attachment) ([]byte, error) {
	sign := func() (SignedURL, error) { return a.DownloadURL(ctx, room, seq, Attachment{ID: file.ID}) }
	source, err := sign()
	if refusal, ok := errors.AsType[*Error](err); ok && !refusal.Temporary {
		a.files.dropID(file.ID)
	}
	if err != nil {
		return nil, err
	}

	content := a.files.get(file)
	if content == nil {
		// One more byte shows that the object is longer.
		content, err = a.transfer(ctx, &storeRequest{method: http.MethodGet, target: source, sign: sign, limit: file.Size + 1})
		if err != nil {
			return nil, err
		}
		if digest := sha256.Sum256(content); int64(len(content)) != file.Size || hex.EncodeToString(digest[:]) != file.SHA256 {
			return nil, ErrAttachmentMismatch
		}
	}
	return a.files.put(cachedFile{room: room, seq: seq, id: file.ID, sha256: file.SHA256, content: content}), nil
}

// storeRequest is a request to a signed URL.
type storeRequest struct {
	method string
	target SignedURL
	// sign replaces a target that has expired.
	sign func() (SignedURL, error)
	// prepare adds the body. It may be nil.
	prepare func(*http.Request)
	// limit is the most bytes to read of the response.
	limit int64
}

func (r *storeRequest) complete(request *http.Request) {
	for _, header := range r.target.Headers {
		request.Header.Set(header.Name, header.Value)
	}
	if r.prepare != nil {
		r.prepare(request)
	}
}

// transfer returns the response's bytes. It repeats the request after a temporary failure.
func (a API) transfer(ctx context.Context, request *storeRequest) ([]byte, error) {
	var pauses backoff
	var paused time.Duration
	isFresh := true
	for {
		status, content, err := exchange(ctx, a.transport.httpClient(), request.method, request.target.URL, request.complete, request.limit)
		// S3 sends its status before it has copied, and reports a later failure in the body.
		if request.method == http.MethodPut && status == http.StatusOK && bytes.Contains(content, []byte("<Error>")) {
			status = http.StatusInternalServerError
		}

		// The store's refusal shows an expiry even if this clock is wrong.
		hasExpired := status == http.StatusForbidden && !isFresh
		isTemporary := err != nil || status == http.StatusRequestTimeout || status == http.StatusTooManyRequests || status/100 == 5
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case err == nil && status/100 == 2:
			return content, nil
		case hasExpired:
		case isTemporary && paused < transferPausesMax:
			pause := pauses.next()
			paused += pause
			if err := sleep(ctx, pause); err != nil {
				return nil, err
			}
		case err != nil:
			return nil, fmt.Errorf("%w: %w", ErrTransferFailed, err)
		default:
			return nil, fmt.Errorf("%w: the store answered with status %d", ErrTransferFailed, status)
		}

		// Each URL of an upload counts against the quota, so a valid one is used again.
		if isFresh = hasExpired || int64(request.target.ExpiresAt) <= time.Now().UnixMilli(); isFresh {
			if request.target, err = request.sign(); err != nil {
				return nil, err
			}
		}
	}
}

// exchange makes one request, and follows no redirect.
func exchange(ctx context.Context, client *http.Client, method, address string, prepare func(*http.Request), limit int64) (int, []byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, address, nil)
	if err != nil {
		return 0, nil, withoutURL(err)
	}
	prepare(request)
	direct := *client
	direct.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	response, err := direct.Do(request)
	if err != nil {
		return 0, nil, withoutURL(err)
	}
	defer response.Body.Close()
	content, err := io.ReadAll(io.LimitReader(response.Body, limit))
	return response.StatusCode, content, err
}

func withoutURL(err error) error {
	if quoting, ok := errors.AsType[*url.Error](err); ok {
		return quoting.Err
	}
	return err
}

// meter reports how much has been read, and stops when ctx ends.
type meter struct {
	ctx         context.Context
	reader      io.Reader
	read, total int64
	report      func(read, total int64)
}

func (m *meter) Read(into []byte) (int, error) {
	if err := context.Cause(m.ctx); err != nil {
		return 0, err
	}
	n, err := m.reader.Read(into)
	if m.read += int64(n); n > 0 && m.report != nil {
		m.report(m.read, m.total)
	}
	return n, err
}
