package tigerchat

// Uploads and downloads: a command for a signed URL, and then the transfer.
//
// Invariant: no request to a store has the chat token, and no error quotes a URL, whose signature grants access.

import (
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
)

const (
	transferAttemptsMax = 3
	fileNameBytesMax    = 1024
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
	target, err := a.UploadURL(ctx, room, stored)
	if err != nil {
		return Attachment{}, err
	}
	stored.ID = target.Attachment
	prepare := func(request *http.Request) {
		for _, header := range target.Headers {
			request.Header.Set(header.Name, header.Value)
		}
		// With a body, a length of zero would mean chunks.
		if request.ContentLength = size; size > 0 {
			content := io.NewSectionReader(file.Content, 0, size)
			request.Body = io.NopCloser(&meter{ctx: ctx, reader: content, total: size, report: file.Progress})
		}
	}
	if _, err := a.transfer(ctx, http.MethodPut, target.URL, prepare, 0); err != nil {
		return Attachment{}, err
	}
	return stored, nil
}

// Download reads a file of the message seq, and checks its size and digest. It holds up to file.Size bytes in memory.
func (a API) Download(ctx context.Context, room string, seq uint64, file Attachment) ([]byte, error) {
	source, err := a.DownloadURL(ctx, room, seq, Attachment{ID: file.ID})
	if err != nil {
		return nil, err
	}
	// One more byte shows that the object is longer.
	content, err := a.transfer(ctx, http.MethodGet, source.URL, func(*http.Request) {}, file.Size+1)
	if err != nil {
		return nil, err
	}
	if digest := sha256.Sum256(content); int64(len(content)) != file.Size || hex.EncodeToString(digest[:]) != file.SHA256 {
		return nil, ErrAttachmentMismatch
	}
	return content, nil
}

// transfer returns up to limit bytes of the response. It repeats the request after a temporary failure.
func (a API) transfer(ctx context.Context, method, address string, prepare func(*http.Request), limit int64) ([]byte, error) {
	var pauses backoff
	for attempt := 1; ; attempt++ {
		status, content, err := exchange(ctx, a.transport.httpClient(), method, address, prepare, limit)
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case err == nil && status/100 == 2:
			return content, nil
		case attempt < transferAttemptsMax && (err != nil || status == http.StatusTooManyRequests || status/100 == 5):
			if err := sleep(ctx, pauses.next()); err != nil {
				return nil, err
			}
		case err != nil:
			return nil, fmt.Errorf("%w: %w", ErrTransferFailed, err)
		default:
			return nil, fmt.Errorf("%w: the store answered with status %d", ErrTransferFailed, status)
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
