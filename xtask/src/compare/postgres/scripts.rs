//! The operations of `tigerchat bench peak` as scripts for `pgbench`. Each is one statement that checks membership.

pub(in crate::compare) struct Operation {
    /// The phase of `tigerchat bench peak` that does the same.
    pub phase: &'static str,
    pub title: &'static str,
    pub is_read: bool,
    statement: &'static str,
}

pub(in crate::compare) const OPERATIONS: [Operation; 4] = [
    Operation { phase: "pages", title: "pages/s", is_read: true, statement: PAGE },
    Operation { phase: "inboxes", title: "inboxes/s", is_read: true, statement: INBOX },
    Operation { phase: "markers", title: "markers/s", is_read: false, statement: MARKER },
    Operation { phase: "private_rooms", title: "private publishes/s", is_read: false, statement: PUBLISH },
];

const PAGE: &str = "
    SELECT message.* FROM membership JOIN message USING (room_id)
    WHERE user_id = :user AND room_id = :room
    ORDER BY seq DESC LIMIT 20";

const INBOX: &str = "
    SELECT last_seq - read_seq AS unread, message.*
    FROM membership JOIN room USING (room_id)
    LEFT JOIN message ON message.room_id = room.room_id AND seq = last_seq
    WHERE user_id = :user
    ORDER BY last_sent DESC LIMIT 20";

const MARKER: &str = "
    UPDATE membership SET read_seq = greatest(read_seq, (SELECT last_seq FROM room WHERE room_id = :room))
    WHERE user_id = :user AND room_id = :room
    RETURNING read_seq";

/// As in TigerChat, the author's marker follows the message if nothing else is unread.
const PUBLISH: &str = "
    WITH numbered AS (
        UPDATE room SET last_seq = last_seq + 1, last_sent = now() FROM membership
        WHERE room.room_id = :room AND membership.room_id = room.room_id AND user_id = :user
        RETURNING room.room_id, user_id, last_seq
    ), followed AS (
        UPDATE membership SET read_seq = read_seq + 1
        WHERE user_id = :user AND room_id = :room AND read_seq + 1 = (SELECT last_seq FROM numbered)
    )
    INSERT INTO message (room_id, author_id, seq, body)
    SELECT room_id, user_id, last_seq, repeat('x', 100) FROM numbered
    RETURNING seq";

impl Operation {
    /// A transaction of `depth` operations. Their rooms ascend, so that two transactions cannot deadlock.
    pub(super) fn script(&self, rooms: u32, depth: u32) -> String {
        assert!(rooms >= depth, "each operation has rooms to choose from");
        let mut script = String::new();
        for part in 0..depth {
            let first = rooms * part / depth;
            let last = rooms * (part + 1) / depth - 1;
            script += &format!("\\set room random({first}, {last})\n\\set seat random(0, 4)\n");
            script += "\\set user (:room + :seat * (:room / :groups)) % :groups * 5 + :seat";
            script += &format!("{};\n", self.statement);
        }

        if depth == 1 { script } else { format!("\\startpipeline\n{script}\\endpipeline\n") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipeline_covers_all_rooms_in_ascending_ranges() {
        let script = OPERATIONS[3].script(100, 3);
        let ranges: Vec<_> =
            script.lines().filter_map(|line| line.strip_prefix("\\set room random")).collect();
        assert_eq!(ranges, ["(0, 32)", "(33, 65)", "(66, 99)"]);
    }
}
