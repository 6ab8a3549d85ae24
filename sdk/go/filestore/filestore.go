// Package filestore keeps a client's outbox in a file, so that its messages survive a restart or a power failure.
package filestore

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"tigerchat"
)

const lockTimeout = time.Second

var bucket = []byte("outbox")

// ErrInUse means that another process, or another [Store] in this one, has the file open.
var ErrInUse = errors.New("the file is in use")

// Store is a [tigerchat.Store] in a bbolt file. Use one file for each user.
type Store struct{ db *bbolt.DB }

// Open opens the file, or creates it with access for its owner only. Close the store after its client.
func Open(path string) (*Store, error) {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: lockTimeout})
	if errors.Is(err, bolterrors.ErrTimeout) {
		err = ErrInUse
	}
	if err == nil {
		err = db.Update(func(tx *bbolt.Tx) error {
			_, err := tx.CreateBucketIfNotExists(bucket)
			return err
		})
		if err == nil {
			return &Store{db}, nil
		}
		db.Close()
	}
	return nil, fmt.Errorf("tigerchat: opening the outbox %s: %w", path, err)
}

// Close releases the file.
func (s *Store) Close() error { return s.db.Close() }

// Load implements [tigerchat.Store].
func (s *Store) Load(context.Context) (messages []tigerchat.Message, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucket).ForEach(func(_, value []byte) error {
			messages = append(messages, tigerchat.Message{})
			return json.Unmarshal(value, &messages[len(messages)-1])
		})
	})
	return messages, err
}

// Put implements [tigerchat.Store].
func (s *Store) Put(_ context.Context, message tigerchat.Message) error {
	value, err := json.Marshal(message)
	if err != nil {
		return err
	}
	return s.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucket).Put(key(message.ID), value) })
}

// Delete implements [tigerchat.Store].
func (s *Store) Delete(_ context.Context, id uint64) error {
	return s.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucket).Delete(key(id)) })
}

func key(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }
