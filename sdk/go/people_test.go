package tigerchat

import "testing"

var withPeople = []string{FeatureConditions, FeaturePeople}

const statusWithPeople = `{"status":{"features":["people"]}}`

func TestNothingThatNeedsPeopleIsSentToAServerWithoutIt(t *testing.T) {
	e, client := inRoom(t, withConditions, Config{})
	admin, requests := scriptedAdmin(t, `{"status":{}}`)
	for _, err := range []error{
		errorOf(client.Publish(e.ctx, "r", 1, Mention("bob"))),
		errorOf(client.EditWithMentions(e.ctx, "r", 1, 2)),
		errorOf(client.Inbox(e.ctx, InboxQuery{Hidden: true})),
		errorOf(client.Subscribe(e.ctx, "r", &SubscribeOptions{Markers: true})),
		errorOf(client.Block(e.ctx, "eve")),
		errorOf(admin.Publish(e.ctx, "r", 1, Mention("bob"))),
	} {
		is(t, err, ErrUnsupported)
	}
	e.sync(client)
	equal(t, len(requests), 1)
}

func TestAReportHasAKeyAndLeavesItsRoomsEpoch(t *testing.T) {
	e, client := inRoom(t, withPeople, Config{})
	sent := e.exchange(client, "report", object{"room": "r", "seq": 1}, `{"epoch":"99"}`)
	equal(t, []any{sent["epoch"], len(sent["key"].(string)), e.nextEpoch(client, "r")}, []any{"12", 32, "12"})
}

func TestProfilesContinueAfterAShortPage(t *testing.T) {
	e, client := inRoom(t, withPeople, Config{})
	done := background(func() ([]Profile, error) { return client.Profiles(e.ctx, "a", "b") })
	e.reply(e.expect("users"), `{"users":[{"user":"a"}],"more":true}`)
	rest := e.expect("users")
	equal(t, rest.members["users"], []any{"b"})
	e.reply(rest, `{"users":[{"user":"b"}]}`)
	equal(t, must(done()), []Profile{{User: "a"}, {User: "b"}})
}

func TestAnExportContinuesPastAnEmptyPage(t *testing.T) {
	admin, requests := scriptedAdmin(t, statusWithPeople, `{"user_export":{"more":true,"cursor":"c"}}`,
		statusWithPeople, `{"user_export":{"blocks":["eve"]}}`)
	var pages []ExportPage
	for page, err := range admin.ExportUser(t.Context(), "ada") {
		pages = append(pages, must(page, err))
	}
	equal(t, pages, []ExportPage{{}, {Blocks: []string{"eve"}}})
	equal(t, []object{<-requests, <-requests, <-requests, <-requests}[3]["user_export"], object{"user": "ada", "after": "c"})
}

func TestWaitingForADeletionCollectsAllKeptRooms(t *testing.T) {
	e, client := inRoom(t, withPeople, Config{})
	done := background(func() (Deletion, error) { return client.WaitForDeletion(e.ctx, "bob") })
	e.reply(e.expect("user_deletion"), `{"state":"running","kept":["a"]}`)
	e.reply(e.expect("user_deletion"), `{"state":"done","kept":["a"],"more":true}`)
	rest := e.expect("user_deletion")
	equal(t, rest.members["after"], "a")
	e.reply(rest, `{"state":"done","kept":["b"]}`)
	equal(t, must(done()), Deletion{State: DeletionDone, Kept: []string{"a", "b"}})
}

func TestADeletionHasAllPagesOfAffectedRooms(t *testing.T) {
	e, client := inRoom(t, withPeople, Config{})
	done := background(func() (Deletion, error) { return client.Deletion(e.ctx, "bob") })
	e.reply(e.expect("user_deletion"), `{"state":"done","rooms":[{"room":"a","ownerless":true}],"more_rooms":true}`)
	rest := e.expect("user_deletion")
	equal(t, rest.members["rooms_after"], "a")
	e.reply(rest, `{"state":"done","rooms":[{"room":"b"}]}`)
	equal(t, must(done()).Rooms, []AffectedRoom{{Room: "a", Ownerless: true}, {Room: "b"}})
}
