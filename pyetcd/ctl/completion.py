"""The `completion` command, which prints a shell completion script."""

from typing import Final

import click
from click.shell_completion import get_completion_class

from pyetcd.ctl.grammar import GoCommand, raw_arguments
from pyetcd.ctl.v3.connection import bad_arguments

_SHELLS: Final = ("bash", "zsh", "fish", "powershell")
# These replace click's scripts, which add an unwanted space after folders. click's bash script also
# leaves keys unquoted and splits them at colons, and its fish script truncates keys at commas.
_SOURCES: Final = {
    "bash": r"""%(complete_func)s() {
    local IFS=$'\n' line=${COMP_LINE:0:COMP_POINT} word=${COMP_WORDS[COMP_CWORD]}
    local breaks=":=" type value quote="" start at character
    # The quoting of a completion depends on which quote is still open at the cursor.
    for ((at = 0; at < ${#line}; at++)); do
        character=${line:at:1}
        if [[ $character == \\ && $quote != \' ]]; then
            at=$((at + 1))
        elif [[ $character == "$quote" ]]; then
            quote=""
        elif [[ ! $quote && $character == [\"\'] ]]; then
            quote=$character start=$at
        fi
    done
    if [[ $quote ]]; then
        # In the middle of a word, bash would replace only what follows the quote.
        [[ ${line:start-1:1} == [[:space:]=] ]] || return
        breaks=""
    fi
    # After a space, the word to complete is empty.
    [[ $word ]] || line+="''"
    while IFS=, read -r type value; do
        case $type in
            dir) compopt -o dirnames ;;
            file) compopt -o default ;;
            plain)
                [[ $value == */ ]] && compopt -o nospace
                case $quote in
                    \') value=${value//\'/\'\\\'\'} ;;
                    \")
                        value=${value//\\/\\\\}
                        value=${value//\"/\\\"}
                        value=${value//\$/\\\$}
                        value=${value//\`/\\\`}
                        value=${value//\!/\"\\\!\"} ;;
                    *) printf -v value %%q "$value" ;;
                esac
                # Bash treats a quote at either end of a completion as the enclosing quote.
                [[ $quote && $value == *"$quote" ]] && value+=$quote
                [[ $quote && $value == "$quote"* ]] && value=$quote$value
                COMPREPLY+=("$value") ;;
        esac
    done < <(COMP_BREAKS=$breaks COMP_WORDS=$line COMP_CWORD=-1 \
        %(complete_var)s=bash_complete "$1")
}
complete -o nosort -F %(complete_func)s %(prog_name)s""",
    "zsh": r"""#compdef %(prog_name)s
%(complete_func)s() {
    local -a folders others described
    local type value text
    for type value text in "${(@f)$(COMP_WORDS="${words[*]}" COMP_CWORD=$((CURRENT-1)) \
        %(complete_var)s=zsh_complete %(prog_name)s)}"; do
        case $type:$text:$value in
            dir:*) _path_files -/ ;;
            file:*) _path_files -f ;;
            plain:_:*/) folders+=("$value") ;;
            plain:_:*) others+=("$value") ;;
            plain:*) described+=("${value//:/\\:}:$text") ;;
        esac
    done
    (( $#described )) && _describe -V unsorted described -U
    (( $#folders )) && compadd -U -V unsorted -S "" -a folders
    (( $#others )) && compadd -U -V unsorted -a others
}
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then
    %(complete_func)s "$@"
else
    compdef %(complete_func)s %(prog_name)s
fi""",
    "fish": r"""function %(complete_func)s
    set -l found (env %(complete_var)s=fish_complete COMP_WORDS=(commandline -cp) \
        COMP_CWORD=(commandline -t) %(prog_name)s)
    for each in $found
        set -l parts (string split -m1 "," -- $each)
        switch $parts[1]
            case dir
                __fish_complete_directories $parts[2]
            case file
                __fish_complete_path $parts[2]
            case plain
                echo -- $parts[2]
        end
    end
end
complete --no-files --command %(prog_name)s --arguments "(%(complete_func)s)" """.rstrip(),
}
# click has no PowerShell support, so this script uses click's bash protocol. It need not complete
# file names, because PowerShell falls back to them when a script returns nothing.
_POWERSHELL: Final = """\
Register-ArgumentCompleter -Native -CommandName {name} -ScriptBlock {{
    param($word, $line, $cursor)
    $words = @($line.CommandElements | Where-Object {{ $_.Extent.StartOffset -lt $cursor }})
    $env:COMP_WORDS = $words -join " "
    $env:COMP_CWORD = $words.Count - [int][bool]$word
    $env:{variable} = "bash_complete"
    try {{
        & {name} | Where-Object {{ $_.StartsWith("plain,") }} | ForEach-Object {{
            $found = $_.Substring(6)
            $typed = $found
            if ($found -cnotmatch '^(--?[a-z][a-z-]*|[A-Za-z/_][A-Za-z0-9/_.:-]*)$') {{
                $escaper = [System.Management.Automation.Language.CodeGeneration]
                $typed = "'" + $escaper::EscapeSingleQuotedStringContent($found) + "'"
            }}
            [System.Management.Automation.CompletionResult]::new(
                $typed, $found, "ParameterValue", $found)
        }}
    }} finally {{
        Remove-Item env:COMP_WORDS, env:COMP_CWORD, env:{variable}
    }}
}}"""


@click.command("completion", cls=GoCommand)
@raw_arguments("<bash|zsh|fish|powershell>")
@click.pass_context
def completion(ctx: click.Context, args: tuple[str, ...]) -> None:
    """Print a shell completion script for commands, flags, keys and files.

    For bash, add this line to `~/.bashrc`: `source <(pyetcdctl completion bash)`
    """
    if len(args) != 1 or args[0] not in _SHELLS:
        raise bad_arguments(f"name one shell: {', '.join(_SHELLS)}")
    root = ctx.find_root()
    name = root.info_name or ""
    # click reads this variable when the shell asks for completions.
    variable = f"_{name.upper()}_COMPLETE"
    if args[0] == "powershell":
        click.echo(_POWERSHELL.format(name=name, variable=variable))
        return
    shell = get_completion_class(args[0])
    assert shell is not None, f"click does not know {args[0]}"
    shell.source_template = _SOURCES[args[0]]
    click.echo(shell(root.command, {}, name, variable).source())
