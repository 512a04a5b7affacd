"""The ``kvstore completion`` scripts, and the hidden command that they call on each Tab."""

import sys
from collections.abc import Sequence
from typing import Final

import click
lazy from click.shell_completion import PowerShellComplete

from kvstore.cli.common.escaping import escape_bytes
from kvstore.cli.common.global_options import FORMS, ClientCommand
from kvstore.cli.common.pflag import FlagsCommand
from kvstore.cli.completion import bash_lexer
from kvstore.cli.completion.candidates import Choices, choices, locate_cursor
from kvstore.errors import KvstoreError

BASH: Final = r"""# kvstore completion for bash. In ~/.bashrc: source <(kvstore completion bash)
_kvstore() {
    local line program
    program=$(type -P -- "${1/#\~/$HOME}") || program=kvstore
    COMPREPLY=()
    while IFS= read -r line; do
        case $line in
            -*) compopt -o "${line#-}" 2>/dev/null ;;
            *) COMPREPLY+=("${line#=}") ;;
        esac
    done < <("$program" __complete bash -- "${COMP_LINE:0:COMP_POINT}" "$COMP_WORDBREAKS" \
        2>/dev/null </dev/null)
}
complete -o nosort -F _kvstore kvstore 2>/dev/null || complete -F _kvstore kvstore
"""
ZSH: Final = r"""#compdef kvstore
# kvstore completion for zsh. In ~/.zshrc, after compinit: source <(kvstore completion zsh)
_kvstore() {
    local -a found names names_shown branches branches_shown
    local kind name line
    found=("${(@0)$(kvstore __complete zsh -- "${(@Q)words[2,CURRENT-1]}" "${(Q)PREFIX}" \
        2>/dev/null </dev/null)}")
    for kind name line in "${found[@]}"; do
        case $kind in
            file) _files; return ;;
            name) names+=("$name"); names_shown+=("$line") ;;
            branch) branches+=("$name"); branches_shown+=("$line") ;;
        esac
    done
    (( $#names )) && compadd -l -d names_shown -a names
    (( $#branches )) && compadd -S '' -l -d branches_shown -a branches
}
# When autoloaded from $fpath, this file is the function's body on its first call.
if [[ $funcstack[1] == _kvstore ]]; then
    _kvstore "$@"
else
    compdef _kvstore kvstore
fi
"""
FISH: Final = r"""# kvstore completion for fish.
# To install it: kvstore completion fish > ~/.config/fish/completions/kvstore.fish
function __kvstore_complete
    set -l words (commandline -xpc 2>/dev/null; or commandline -opc)
    kvstore __complete fish -- $words[2..] (commandline -ct) 2>/dev/null </dev/null
end
complete -c kvstore -f -a '(__kvstore_complete)'
"""


@click.command(cls=ClientCommand, forms=FORMS)
@click.argument("shell", type=click.Choice(["bash", "fish", "powershell", "zsh"]))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print a shell completion script.

    The script completes commands, options and keys. For example, add this to .bashrc: source
    <(kvstore completion bash)
    """
    scripts = {"bash": BASH, "zsh": ZSH, "fish": FISH}
    if shell in scripts:
        print(scripts[shell], end="")
        return
    print(PowerShellComplete(ctx.find_root().command, {}, "kvstore", "_KVSTORE_COMPLETE").source())


@click.command("__complete", cls=FlagsCommand, plain_after=1, hidden=True)
@click.argument("shell", type=click.Choice(["bash", "fish", "zsh"]))
@click.argument("typed", nargs=-1, required=True, type=click.UNPROCESSED)
@click.pass_context
def complete(ctx: click.Context, shell: str, typed: tuple[str, ...]) -> None:
    """Print the completion candidates for a shell.

    TYPED is the words up to the cursor, without 'kvstore'. For bash, it is the line up to the
    cursor, followed by the value of COMP_WORDBREAKS.
    """
    root = ctx.find_root().command
    assert isinstance(root, click.Group), "the program has commands"
    write = {"bash": _format_bash, "fish": _format_fish, "zsh": _format_zsh}[shell]
    # An error message would corrupt the line being edited.
    try:
        response = write(root, typed)
    except click.ClickException, KvstoreError:
        return
    sys.stdout.buffer.write(response.encode("utf-8", "surrogateescape"))


def _complete(root: click.Group, words: Sequence[str], *, with_descriptions: bool) -> Choices:
    *before, prefix = words
    return choices(locate_cursor(root, before), prefix, with_descriptions=with_descriptions)


def _format_bash(root: click.Group, typed: Sequence[str]) -> str:
    """Return one line per item: ``-`` and a ``compopt`` option, or ``=`` and a candidate."""
    line, breaks = (*typed, "", "")[:2]
    at = bash_lexer.read(line, breaks)
    if at.is_file:
        return "-default\n"
    candidates = _complete(root, [*at.words[1:], at.word], with_descriptions=False)
    if candidates.files:
        return "-default\n"
    lines = [
        f"={bash_lexer.written(name.text.removeprefix(at.fixed_prefix), at.quote)}"
        for name in candidates.names
    ]
    if len(lines) == 1:
        if candidates.names[0].is_partial:
            return f"-nospace\n{lines[0]}\n"
        # Close the quote here, because readline does not if the name ends with that quote.
        lines[0] += at.quote[-1:]
    return "".join(f"{line}\n" for line in lines)


def _format_zsh(root: click.Group, typed: Sequence[str]) -> str:
    """Return each candidate's kind, text and label, separated by NUL bytes."""
    candidates = _complete(root, typed, with_descriptions=True)
    if candidates.files:
        return "file\0\0"
    parts = []
    for name in candidates.names:
        suffix = f"  -- {name.description}" if name.description else ""
        line = escape_bytes(name.text.encode("utf-8", "surrogateescape")) + suffix
        parts += ["branch" if name.is_partial else "name", name.text, line]
    return "\0".join(parts)


def _format_fish(root: click.Group, typed: Sequence[str]) -> str:
    """Return one line per candidate, with its description after a tab."""
    candidates = _complete(root, typed, with_descriptions=True)
    if candidates.files:
        return ""
    return "".join(
        f"{name.text}\t{name.description}\n"
        for name in candidates.names
        # fish cannot distinguish these from the end of a candidate.
        if not {"\n", "\t"} & set(name.text)
    )
