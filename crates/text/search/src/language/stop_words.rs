//! Articles, pronouns, question words and the like, in their folded forms. In other languages, only
//! their frequency lowers the weight of such words.

use rust_stemmers::Algorithm;

pub(super) fn of(language: Option<Algorithm>) -> &'static str {
    match language {
        // `scripts/measure` reads this file, too.
        Some(Algorithm::English) => include_str!("english.txt"),
        Some(Algorithm::Dutch) => {
            "aan als bij dat de deze die dit een en er had heb hebben heeft het hij hoe ik in is \
             je met mijn naar niet of om ons onze ook op te uit van voor waar waarom wanneer was \
             wat we welke werd wie wij wordt ze zij zijn"
        }
        Some(Algorithm::French) => {
            "a ai au aux avec avons c ce ces cette combien comment d dans de des du elle en est et \
             il ils j je l la le les leur ma mes mon n ne nos notre nous on ont ou par pas pour \
             pourquoi qu quand que quel quelle quelles quels qui quoi s sa se ses son sont sur t \
             tu un une vous y"
        }
        Some(Algorithm::German) => {
            "aber als am an auch auf aus bei bin das dass dem den der des die du ein eine einem \
             einen einer eines er es fur habe haben hat ich ihr im in ist mein meine mit nach \
             nicht oder sich sie sind um und uns unser unsere vom von wann war waren warum was \
             welche welcher welches wer werden wie wir wird wo woher wurde wurden zu zum zur"
        }
        Some(Algorithm::Italian) => {
            "a abbiamo al alla che chi ci come con cosa da dal dei del della di dove e gli ha ho i \
             il in l la le lo mi nel nella noi non o per perche quale quando quanto si sono su un \
             una uno"
        }
        Some(Algorithm::Portuguese) => {
            "a ao as com como da das de do dos e ela ele em esta eu foi meu minha na nao nas no \
             nos nossa nosso o onde os ou para por quais qual quando quanto que quem sao se seu \
             sua tem um uma"
        }
        Some(Algorithm::Russian) => {
            "а был была были было в во вы где да для его ее за и из к как какая какие какои когда \
             кто ли мы на наш не но о об он она они от по почему с сколько со ты у что это я"
        }
        Some(Algorithm::Spanish) => {
            "a al como con cual cuando cuanto de del donde el ella en es esta este fue ha hay la \
             las le lo los me mi no nos nuestra nuestro o para por que quien se son su sus un una \
             y yo"
        }
        _ => "",
    }
}
