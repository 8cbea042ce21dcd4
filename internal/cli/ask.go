package cli

import (
	"bufio"
	"os"
	"strings"

	"github.com/spf13/cobra"
)

// CanAsk reports whether a user at a terminal can see and answer a question.
func CanAsk(cmd *cobra.Command) bool { return IsTerminal(os.Stdin) && IsTerminal(cmd.ErrOrStderr()) }

// AskToContinue reports whether the user answers yes. It needs CanAsk.
func AskToContinue(cmd *cobra.Command) bool {
	cmd.PrintErr("Continue? [y/N] ")
	answers := make(chan string, 1)
	go func() { // Ctrl-C cancels the context, but does not interrupt the read.
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		return answer == "y" || answer == "yes"
	case <-cmd.Context().Done():
		return false
	}
}
