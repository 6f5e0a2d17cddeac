// Reads a request to an incoming webhook from standard input with Mattermost's own packages, and
// prints its visible text and its links as JSON. Any other Markdown is an error.
package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/mattermost/mattermost/server/public/model"
	"github.com/mattermost/mattermost/server/public/shared/markdown"
)

func main() {
	request, failure := model.IncomingWebhookRequestFromJSON(os.Stdin)
	if failure != nil {
		log.Fatal(failure)
	}
	post := model.Post{Id: model.NewId(), UserId: model.NewId(), ChannelId: model.NewId(),
		CreateAt: 1, UpdateAt: 1, Message: model.ParseSlackLinksToMarkdown(request.Text)}
	if failure := post.IsValid(model.PostMessageMaxRunesV2); failure != nil {
		log.Fatal(failure)
	}
	text, links := "", []string{}
	markdown.Inspect(post.Message, func(node any) bool {
		switch node := node.(type) {
		case nil, *markdown.Document:
		case *markdown.Paragraph, *markdown.SoftLineBreak:
			text += "\n"
		case *markdown.Text:
			text += node.Text
		case *markdown.InlineLink:
			links = append(links, node.Destination())
		default:
			log.Fatalf("%T in %q", node, post.Message)
		}
		return true
	})
	if err := json.NewEncoder(os.Stdout).Encode([]any{text, links}); err != nil {
		log.Fatal(err)
	}
}
