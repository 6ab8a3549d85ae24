-- The data of `tigerchat bench peak`, for :rooms rooms and five times :groups users.

-- Free space in each page, and no index on a column that changes, allow heap-only updates.
CREATE TABLE room (
    room_id integer PRIMARY KEY,
    last_seq bigint NOT NULL,
    last_sent timestamptz NOT NULL
) WITH (fillfactor = 80);

CREATE TABLE membership (
    user_id integer,
    room_id integer,
    read_seq bigint NOT NULL,
    PRIMARY KEY (user_id, room_id)
) WITH (fillfactor = 80);

CREATE TABLE message (
    room_id integer,
    author_id integer NOT NULL,
    seq bigint,
    sent timestamptz NOT NULL DEFAULT now(),
    idempotency_key uuid NOT NULL UNIQUE DEFAULT uuidv7(),
    body text NOT NULL,
    PRIMARY KEY (room_id, seq)
);

INSERT INTO room
SELECT room_id, :history, now() FROM generate_series(0, :rooms - 1) AS room_id;

INSERT INTO membership
SELECT (room_id + seat * (room_id / :groups)) % :groups * 5 + seat, room_id, 0
FROM room CROSS JOIN generate_series(0, 4) AS seat;

-- The rooms take turns, so a room's messages are not adjacent.
INSERT INTO message (room_id, author_id, seq, body)
SELECT room_id, room_id % :groups * 5, seq, repeat('x', 100)
FROM room CROSS JOIN generate_series(1, :history) AS seq
ORDER BY seq, room_id;

VACUUM (FREEZE, ANALYZE);
